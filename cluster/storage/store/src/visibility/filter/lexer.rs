//! Splits a query into tokens.

use std::fmt;

/// A token and its position.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Token {
    pub(super) kind: TokenKind,
    /// The byte offset in the query.
    pub(super) at: usize,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum TokenKind {
    /// An identifier or a keyword.
    Word(String),
    /// An identifier in backquotes, which is never a keyword.
    Quoted(String),
    /// A quoted string literal.
    Text(String),
    /// A number literal, as written.
    Number(String),
    /// `=`, `!=`, `<`, `<=`, `>`, `>=`, or another operator that may appear in their place.
    Operator(&'static str),
    Open,
    Close,
    Comma,
    End,
}

impl fmt::Display for TokenKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Word(text) | Self::Quoted(text) | Self::Number(text) => write!(f, "'{}'", Shortened(text)),
            Self::Text(text) => write!(f, "\"{}\"", Shortened(text)),
            Self::Operator(text) => write!(f, "'{text}'"),
            Self::Open => f.write_str("'('"),
            Self::Close => f.write_str("')'"),
            Self::Comma => f.write_str("','"),
            Self::End => f.write_str("the end"),
        }
    }
}

/// Caller input, truncated and escaped for an error message.
pub(super) struct Shortened<'a>(pub(super) &'a str);

impl fmt::Display for Shortened<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.char_indices().nth(60) {
            Some((end, _)) => write!(f, "{}...", self.0[..end].escape_debug()),
            None => write!(f, "{}", self.0.escape_debug()),
        }
    }
}

/// Longer operators first.
const OPERATORS: [&str; 17] =
    ["<=>", "!=", "<>", "<=", ">=", "->", "=", "<", ">", "+", "-", "*", "/", "%", "!", "&", "|"];

/// Tokenize a query. The last token is the end marker.
pub(super) fn tokens(query: &str) -> Result<Vec<Token>, String> {
    let mut tokens = Vec::new();
    let mut rest = query;
    loop {
        rest = rest.trim_start();
        let at = query.len() - rest.len();
        let Some(first) = rest.chars().next() else {
            tokens.push(Token { kind: TokenKind::End, at });
            return Ok(tokens);
        };
        let begins_number = |text: &str| text.starts_with(|c: char| c.is_ascii_digit());
        let (kind, length) = match first {
            '(' => (TokenKind::Open, 1),
            ')' => (TokenKind::Close, 1),
            ',' => (TokenKind::Comma, 1),
            '\'' | '"' | '`' => {
                let (text, length) = quoted(rest, first)
                    .ok_or_else(|| format!("syntax error at position {}: the {first} is never closed", at + 1))?;
                (if first == '`' { TokenKind::Quoted(text) } else { TokenKind::Text(text) }, length)
            }
            '-' | '.' if begins_number(&rest[1..]) => number(rest),
            _ if first.is_ascii_digit() => number(rest),
            _ if first.is_alphabetic() || first == '_' => {
                let inside = |c: char| c.is_alphanumeric() || c == '_' || c == '.';
                let length = rest.find(|c| !inside(c)).unwrap_or(rest.len());
                (TokenKind::Word(rest[..length].to_owned()), length)
            }
            _ => match OPERATORS.iter().find(|operator| rest.starts_with(**operator)) {
                Some(operator) => (TokenKind::Operator(operator), operator.len()),
                None => return Err(format!("syntax error at position {} near '{}'", at + 1, first.escape_debug())),
            },
        };
        tokens.push(Token { kind, at });
        rest = &rest[length..];
    }
}

fn number(rest: &str) -> (TokenKind, usize) {
    let inside = |(at, c): (usize, char)| {
        let after_exponent = || rest[..at].ends_with(['e', 'E']);
        c.is_ascii_alphanumeric() || c == '.' || c == '-' && at == 0 || matches!(c, '+' | '-') && after_exponent()
    };
    let length = rest.char_indices().find(|part| !inside(*part)).map_or(rest.len(), |(at, _)| at);
    (TokenKind::Number(rest[..length].to_owned()), length)
}

/// The unescaped text between two quotes, and the length of the whole literal. A quote inside is doubled or follows a
/// backslash.
fn quoted(rest: &str, quote: char) -> Option<(String, usize)> {
    let mut text = String::new();
    let mut inside = rest.char_indices().skip(1).peekable();
    while let Some((at, c)) = inside.next() {
        if c == quote {
            if inside.next_if(|(_, next)| *next == quote).is_none() {
                return Some((text, at + quote.len_utf8()));
            }
            text.push(quote);
        } else if c == '\\' && quote != '`' {
            let (_, escaped) = inside.next()?;
            text.push(match escaped {
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                '0' => '\0',
                other => other,
            });
        } else {
            text.push(c);
        }
    }
    None
}
