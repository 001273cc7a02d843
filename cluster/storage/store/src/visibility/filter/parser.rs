//! Parses tokens into a [`Query`], with a Pratt parser for conditions.
//!
//! The depth and number of conditions are bounded, so that neither this parser nor code that walks its result can
//! overflow the stack.

use replicator_types::{
    search::{Names, Type},
    time::Timestamp,
};

use super::{
    Comparison, Condition, Order, Query, Value,
    attribute::{Attribute, Column},
    lexer::{Shortened, Token, TokenKind, tokens},
    literal,
};
use crate::visibility::index::words;

/// Maximum length of a query, in bytes.
const MAX_LENGTH: usize = 64 << 10;
/// Maximum nesting depth of parentheses and NOTs.
const MAX_DEPTH: usize = 50;
/// Maximum number of comparisons in a query.
const MAX_CONDITIONS: usize = 200;
/// Maximum number of `ORDER BY` attributes.
const MAX_ORDERS: usize = 4;

/// Parse a query on the runs of a namespace that has these search attributes.
///
/// # Errors
///
/// A message that names the offending token or attribute.
pub fn parse(query: &str, names: Names<'_>) -> Result<Query, String> {
    parse_tokens(tokenize(query)?, names)
}

/// A part of a query that is empty, and therefore matches everything.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Blank {
    /// There is no condition.
    Condition,
    /// `STARTS_WITH` has an empty prefix.
    Prefix,
}

/// Find the blank part of a query on any kind of execution.
///
/// # Errors
///
/// A message that names the offending token.
pub fn find_blank(query: &str) -> Result<Option<Blank>, String> {
    let tokens = tokenize(query)?;
    let is = |token: &Token, word| matches!(&token.kind, TokenKind::Word(found) if found.eq_ignore_ascii_case(word));
    if tokens[0].kind == TokenKind::End || is(&tokens[0], "ORDER") || is(&tokens[0], "GROUP") {
        return Ok(Some(Blank::Condition));
    }
    let is_empty = |token: &Token| matches!(&token.kind, TokenKind::Text(text) if text.is_empty());
    Ok(tokens
        .array_windows()
        .any(|[operator, value]| is(operator, "STARTS_WITH") && is_empty(value))
        .then_some(Blank::Prefix))
}

/// Check the length of a query and tokenize it.
pub(super) fn tokenize(query: &str) -> Result<Vec<Token>, String> {
    if query.len() > MAX_LENGTH {
        return Err(format!("invalid query: it has {} bytes, and {MAX_LENGTH} are allowed", query.len()));
    }
    tokens(query).map_err(|text| format!("invalid query: malformed SQL query: {text}"))
}

/// Parse the tokens of a query.
pub(super) fn parse_tokens(tokens: Vec<Token>, names: Names<'_>) -> Result<Query, String> {
    let mut parser = Parser { names, tokens, next: 0, depth: 0, conditions: 0 };
    parser.query().map_err(|text| format!("invalid query: {text}"))
}

struct Parser<'n> {
    names: Names<'n>,
    /// The last token is always the end marker.
    tokens: Vec<Token>,
    next: usize,
    depth: usize,
    conditions: usize,
}

/// How tightly an operator binds.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
enum Precedence {
    Or,
    And,
    Not,
}

/// Reserved keywords, which cannot be names.
const KEYWORDS: [&str; 11] = ["AND", "OR", "NOT", "IN", "IS", "NULL", "BETWEEN", "STARTS_WITH", "GROUP", "ORDER", "BY"];

impl Parser<'_> {
    fn query(&mut self) -> Result<Query, String> {
        let mut query = Query::default();
        if !matches!(self.peek(), TokenKind::End) && !self.is("GROUP") && !self.is("ORDER") {
            query.condition = Some(self.condition(Precedence::Or)?);
        }
        if self.accept("GROUP") {
            self.expect("BY")?;
            let attribute = self.attribute()?;
            if attribute != Attribute::Column(Column::ExecutionStatus) {
                return Err(format!(
                    "operation is not supported: 'GROUP BY' clause is only supported for ExecutionStatus, not {}",
                    attribute.name()
                ));
            }
            query.group_by = Some(attribute);
            if matches!(self.peek(), TokenKind::Comma) {
                return Err("operation is not supported: 'GROUP BY' clause supports only a single field".into());
            }
        }
        if self.accept("ORDER") {
            self.expect("BY")?;
            loop {
                let attribute = self.attribute()?;
                if attribute.is_multi_valued() {
                    return Err(unsupported("ORDER BY", &attribute));
                }
                let descending = self.accept("DESC");
                if !descending {
                    self.accept("ASC");
                }
                query.order_by.push(Order { attribute, descending });
                if query.order_by.len() > MAX_ORDERS {
                    return Err(format!("operation is not supported: 'ORDER BY' of more than {MAX_ORDERS} attributes"));
                }
                if !matches!(self.peek(), TokenKind::Comma) {
                    break;
                }
                self.next += 1;
            }
        }
        for word in ["LIMIT", "HAVING", "OFFSET"] {
            if self.is(word) {
                return Err(format!("operation is not supported: '{word}' clause"));
            }
        }
        match self.peek() {
            TokenKind::End => Ok(query),
            _ => Err(self.unexpected()),
        }
    }

    fn condition(&mut self, precedence: Precedence) -> Result<Condition, String> {
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return Err(format!("operation is not supported: conditions nested deeper than {MAX_DEPTH}"));
        }
        let mut left = self.operand()?;
        loop {
            let (operator, is_and) = match () {
                () if self.is("AND") => (Precedence::And, true),
                () if self.is("OR") => (Precedence::Or, false),
                () => break,
            };
            if operator < precedence {
                break;
            }
            self.next += 1;
            // Anything that binds more tightly than this operator belongs to its right operand.
            let right = self.condition(if is_and { Precedence::Not } else { Precedence::And })?;
            left = match (left, is_and) {
                (Condition::All(mut parts), true) => {
                    parts.push(right);
                    Condition::All(parts)
                }
                (Condition::Any(mut parts), false) => {
                    parts.push(right);
                    Condition::Any(parts)
                }
                (left, true) => Condition::All(vec![left, right]),
                (left, false) => Condition::Any(vec![left, right]),
            };
        }
        self.depth -= 1;
        Ok(left)
    }

    fn operand(&mut self) -> Result<Condition, String> {
        if self.accept("NOT") {
            return Ok(Condition::Not(Box::new(self.condition(Precedence::Not)?)));
        }
        if matches!(self.peek(), TokenKind::Open) {
            self.next += 1;
            let inside = self.condition(Precedence::Or)?;
            if !matches!(self.peek(), TokenKind::Close) {
                return Err(self.unexpected());
            }
            self.next += 1;
            return Ok(inside);
        }
        self.comparison()
    }

    fn comparison(&mut self) -> Result<Condition, String> {
        self.conditions += 1;
        if self.conditions > MAX_CONDITIONS {
            return Err(format!("operation is not supported: more than {MAX_CONDITIONS} conditions"));
        }
        if let TokenKind::Text(_) | TokenKind::Number(_) = self.peek() {
            return Err(format!("invalid expression: expected a search attribute, found {}", self.peek()));
        }
        let attribute = self.attribute()?;
        if self.accept("IS") {
            let negated = self.accept("NOT");
            if !self.accept("NULL") {
                return Err(format!("operation is not supported: 'IS' with {}", self.peek()));
            }
            return Ok(negate(negated, Condition::IsNull(attribute)));
        }
        let negated = self.accept("NOT");
        if self.accept("BETWEEN") {
            if attribute.is_multi_valued() || attribute.public_type() == Type::Bool {
                return Err(unsupported("BETWEEN", &attribute));
            }
            let low = self.value(&attribute)?;
            self.expect("AND")?;
            let high = self.value(&attribute)?;
            return Ok(negate(negated, Condition::Between(attribute, low, high)));
        }
        if self.accept("IN") {
            if attribute.public_type() == Type::Text {
                return Err(unsupported("IN", &attribute));
            }
            let values = self.values(&attribute)?;
            return Ok(negate(negated, Condition::In(attribute, values)));
        }
        if self.accept("STARTS_WITH") {
            if attribute.public_type() != Type::Keyword || !attribute.is_text() {
                return Err(unsupported("STARTS_WITH", &attribute));
            }
            let Value::Text(prefix) = self.value(&attribute)? else { unreachable!("keywords are text") };
            return Ok(negate(negated, Condition::StartsWith(attribute, prefix)));
        }
        if negated {
            return Err(self.unexpected());
        }
        let (comparison, sign) = match self.peek() {
            TokenKind::Operator("=") => (Comparison::Equal, "="),
            TokenKind::Operator("!=" | "<>") => (Comparison::NotEqual, "!="),
            TokenKind::Operator("<") => (Comparison::Less, "<"),
            TokenKind::Operator("<=") => (Comparison::LessOrEqual, "<="),
            TokenKind::Operator(">") => (Comparison::Greater, ">"),
            TokenKind::Operator(">=") => (Comparison::GreaterOrEqual, ">="),
            TokenKind::Operator(sign) => return Err(format!("operation is not supported: operator '{sign}'")),
            TokenKind::Word(word)
                if ["LIKE", "REGEXP", "RLIKE"].iter().any(|other| word.eq_ignore_ascii_case(other)) =>
            {
                return Err(format!("operation is not supported: operator '{}'", word.to_lowercase()));
            }
            TokenKind::Open => {
                return Err(format!("operation is not supported: function '{}'", attribute.name()));
            }
            _ => return Err(self.unexpected()),
        };
        let is_equality = matches!(comparison, Comparison::Equal | Comparison::NotEqual);
        if !is_equality && attribute.is_multi_valued() {
            return Err(unsupported(sign, &attribute));
        }
        self.next += 1;
        let value = self.value(&attribute)?;
        let is_negated = comparison == Comparison::NotEqual;
        match (attribute.public_type(), &value) {
            (Type::Text, Value::Text(text)) => {
                if text.trim().is_empty() {
                    return Err(format!(
                        "invalid expression: the value for the Text attribute {} is blank",
                        attribute.name()
                    ));
                }
                let words: Vec<_> = words(text).into_iter().map(Value::Text).collect();
                // As in Temporal, punctuation alone matches nothing.
                let words = if words.is_empty() { vec![Value::Text(" ".into())] } else { words };
                Ok(negate(is_negated, Condition::In(attribute, words)))
            }
            (Type::KeywordList, _) => Ok(negate(is_negated, Condition::Compare(attribute, Comparison::Equal, value))),
            _ => Ok(Condition::Compare(attribute, comparison, value)),
        }
    }

    fn attribute(&mut self) -> Result<Attribute, String> {
        let name = match self.peek() {
            TokenKind::Quoted(name) => name.clone(),
            TokenKind::Word(word) if !KEYWORDS.iter().any(|other| word.eq_ignore_ascii_case(other)) => word.clone(),
            _ => return Err(self.unexpected()),
        };
        if matches!(self.tokens.get(self.next + 1), Some(Token { kind: TokenKind::Open, .. })) {
            return Err(format!("operation is not supported: function '{}'", Shortened(&name)));
        }
        let attribute = Attribute::named(&name, self.names).ok_or_else(|| {
            format!("invalid expression: column name '{}' is not a valid search attribute", Shortened(&name))
        })?;
        self.next += 1;
        Ok(attribute)
    }

    fn value(&mut self, attribute: &Attribute) -> Result<Value, String> {
        if let Some(now) = self.names.now().filter(|_| self.is("NOW")) {
            return self.relative_time(attribute, now);
        }
        match self.peek() {
            TokenKind::Word(word) if self.tokens[self.next + 1].kind == TokenKind::Open => {
                Err(format!("operation is not supported: function '{}'", Shortened(word)))
            }
            TokenKind::Word(word) if !["TRUE", "FALSE"].iter().any(|other| word.eq_ignore_ascii_case(other)) => {
                Err(format!(
                    "invalid expression: '{}' is not a valid value for {}: text must be quoted",
                    Shortened(word),
                    attribute.name()
                ))
            }
            TokenKind::Text(_) | TokenKind::Number(_) | TokenKind::Word(_) => {
                let value = literal::value(attribute, self.peek())?;
                self.next += 1;
                Ok(value)
            }
            _ => Err(self.unexpected()),
        }
    }

    /// `NOW()`, plus or minus a duration in quotes or a number of nanoseconds.
    fn relative_time(&mut self, attribute: &Attribute, now: Timestamp) -> Result<Value, String> {
        if attribute.public_type() != Type::Datetime {
            return Err(format!("operation is not supported: NOW() for {}, which is not a Datetime", attribute.name()));
        }
        self.next += 1;
        for parenthesis in [TokenKind::Open, TokenKind::Close] {
            if *self.peek() != parenthesis {
                return Err(self.unexpected());
            }
            self.next += 1;
        }
        let sign = match self.peek() {
            TokenKind::Operator("+") => 1,
            TokenKind::Operator("-") => -1,
            // Without a space, the minus is a part of the number.
            TokenKind::Number(text) if text.starts_with('-') => return self.offset(now, 1),
            _ => return Ok(Value::Number(now.0)),
        };
        self.next += 1;
        self.offset(now, sign)
    }

    fn offset(&mut self, now: Timestamp, sign: i64) -> Result<Value, String> {
        let nanos = match self.peek() {
            TokenKind::Text(text) => literal::duration(text),
            TokenKind::Number(text) => text.parse().ok(),
            _ => None,
        };
        let nanos: i64 = nanos.ok_or_else(|| {
            format!("invalid expression: expected a duration after NOW(), as in NOW() - '5h', found {}", self.peek())
        })?;
        self.next += 1;
        Ok(Value::Number(now.0.saturating_add(nanos.saturating_mul(sign))))
    }

    fn values(&mut self, attribute: &Attribute) -> Result<Vec<Value>, String> {
        if !matches!(self.peek(), TokenKind::Open) {
            return Err(self.unexpected());
        }
        let mut values = Vec::new();
        loop {
            self.next += 1;
            values.push(self.value(attribute)?);
            match self.peek() {
                TokenKind::Comma => {}
                TokenKind::Close => break,
                _ => return Err(self.unexpected()),
            }
        }
        self.next += 1;
        Ok(values)
    }

    fn peek(&self) -> &TokenKind {
        // Never read past the end marker.
        &self.tokens[self.next.min(self.tokens.len() - 1)].kind
    }

    fn is(&self, word: &str) -> bool {
        matches!(self.peek(), TokenKind::Word(found) if found.eq_ignore_ascii_case(word))
    }

    fn accept(&mut self, word: &str) -> bool {
        let accepted = self.is(word);
        self.next += usize::from(accepted);
        accepted
    }

    fn expect(&mut self, word: &str) -> Result<(), String> {
        if self.accept(word) { Ok(()) } else { Err(self.unexpected()) }
    }

    fn unexpected(&self) -> String {
        let token = &self.tokens[self.next.min(self.tokens.len() - 1)];
        format!("malformed SQL query: syntax error at position {} near {}", token.at + 1, token.kind)
    }
}

fn negate(negated: bool, condition: Condition) -> Condition {
    if negated { Condition::Not(Box::new(condition)) } else { condition }
}

fn unsupported(operator: &str, attribute: &Attribute) -> String {
    format!(
        "operation is not supported: operator '{operator}' not supported for {} type search attribute '{}'",
        attribute.public_type().name(),
        attribute.name()
    )
}
