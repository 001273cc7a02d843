//! Finds the mutation sites in a file.

use std::ops::Range;

use syn::{
    Attribute, BinOp, Expr, ExprLit, Lit, Member, Stmt, UnOp,
    spanned::Spanned,
    visit::{self, Visit},
};

/// One possible mutation of a file.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Mutant {
    /// Its first line, from 1.
    pub line: usize,
    /// The byte range that it replaces.
    pub range: Range<usize>,
    /// The replacement.
    pub replacement: Replacement,
    /// A short description of the mutation.
    pub description: String,
}

/// What replaces the original code.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Replacement {
    /// Another expression.
    Expression(String),
    /// Nothing: a statement is deleted.
    Nothing,
}

/// All mutants of a file, in source order. Tests, constants and formatting code are not mutated.
///
/// # Errors
///
/// When the text is not valid Rust.
pub fn find(text: &str) -> syn::Result<Vec<Mutant>> {
    let file = syn::parse_file(text)?;
    let mut finder = Finder { text, found: Vec::new() };
    finder.visit_file(&file);
    finder.found.sort_by_key(|mutant| (mutant.range.start, mutant.range.end));
    Ok(finder.found)
}

struct Finder<'a> {
    text: &'a str,
    found: Vec<Mutant>,
}

impl Finder<'_> {
    fn source(&self, node: &impl Spanned) -> &str {
        &self.text[node.span().byte_range()]
    }

    fn add(&mut self, node: &impl Spanned, replacement: Replacement, description: String) {
        let span = node.span();
        self.found.push(Mutant { line: span.start().line, range: span.byte_range(), replacement, description });
    }

    /// Adds a mutant that replaces a part of a node.
    fn swap(&mut self, node: &impl Spanned, part: Range<usize>, with: &str) {
        let whole = node.span().byte_range();
        let replacement = format!("{}{with}{}", &self.text[whole.start..part.start], &self.text[part.end..whole.end]);
        let description = format!("{} instead of {}", quoted(&replacement), quoted(self.source(node)));
        self.add(node, Replacement::Expression(replacement), description);
    }

    fn operand(&mut self, operand: &Expr, counts_as: bool) {
        if !matches!(operand, Expr::Let(_)) && !is_planted(operand) {
            let description = format!("{} counts as {counts_as}", quoted(self.source(operand)));
            self.add(operand, Replacement::Expression(counts_as.to_string()), description);
        }
    }

    fn mutate(&mut self, expr: &Expr) {
        match expr {
            Expr::Binary(binary) => {
                if let Some((_, other)) = COMPARISONS.iter().find(|(op, _)| *op == self.source(&binary.op)) {
                    return self.swap(binary, binary.op.span().byte_range(), other);
                }
                let counts_as = match binary.op {
                    BinOp::And(_) => true,
                    BinOp::Or(_) => false,
                    _ => return,
                };
                self.operand(&binary.right, counts_as);
                // The operands of a chain are mutated one by one.
                let is_chain =
                    matches!(&*binary.left, Expr::Binary(left) if self.source(&left.op) == self.source(&binary.op));
                if !is_chain {
                    self.operand(&binary.left, counts_as);
                }
            }
            Expr::Unary(unary) if matches!(unary.op, UnOp::Not(_)) && !is_planted(&unary.expr) => {
                let inner = self.source(&unary.expr).to_owned();
                let description = format!("{} instead of {}", quoted(&inner), quoted(self.source(unary)));
                self.add(unary, Replacement::Expression(inner), description);
            }
            Expr::MethodCall(call) => {
                let name = call.method.to_string();
                let other = PAIRS.iter().find_map(|(one, other)| match name.as_str() {
                    name if name == *one => Some(*other),
                    name if name == *other => Some(*one),
                    _ => None,
                });
                if let Some(other) = other {
                    self.swap(call, call.method.span().byte_range(), other);
                }
            }
            Expr::Lit(ExprLit { lit: Lit::Int(number), .. }) => {
                if let Ok(value) = number.base10_parse::<u64>() {
                    self.swap(
                        number,
                        number.span().byte_range(),
                        &format!("{}{}", value.saturating_add(1), number.suffix()),
                    );
                }
            }
            Expr::Struct(fields) => {
                let Some(rest) = &fields.rest else { return };
                let rest = self.source(rest).to_owned();
                for field in fields.fields.iter().filter(|field| field.colon_token.is_some()) {
                    let Member::Named(name) = &field.member else { continue };
                    let description = format!("{name} is not set");
                    self.add(&field.expr, Replacement::Expression(format!("({rest}).{name}")), description);
                }
            }
            _ => {}
        }
    }
}

impl<'ast> Visit<'ast> for Finder<'_> {
    fn visit_item(&mut self, item: &'ast syn::Item) {
        let (attributes, is_exempt): (&[Attribute], bool) = match item {
            syn::Item::Const(_) | syn::Item::Static(_) => return,
            syn::Item::Mod(module) => (&module.attrs, false),
            syn::Item::Fn(function) => (&function.attrs, function.sig.constness.is_some()),
            syn::Item::Impl(block) => {
                let is_formatting = |path: &syn::Path| {
                    path.segments.last().is_some_and(|last| FORMATTING_TRAITS.contains(&&*last.ident.to_string()))
                };
                (&block.attrs, block.trait_.as_ref().is_some_and(|(path, _)| is_formatting(path)))
            }
            _ => (&[], false),
        };
        if !is_exempt && !attributes.iter().any(is_test_attribute) {
            visit::visit_item(self, item);
        }
    }

    fn visit_impl_item_const(&mut self, _: &'ast syn::ImplItemConst) {}

    fn visit_impl_item_fn(&mut self, function: &'ast syn::ImplItemFn) {
        if function.sig.constness.is_none() {
            visit::visit_impl_item_fn(self, function);
        }
    }

    fn visit_stmt(&mut self, statement: &'ast Stmt) {
        if let Stmt::Expr(expr, Some(_)) = statement {
            let does_something = match expr {
                Expr::MethodCall(_) | Expr::Call(_) | Expr::Assign(_) => true,
                Expr::Binary(binary) => {
                    self.source(&binary.op).ends_with('=')
                        && !COMPARISONS.iter().any(|(op, _)| *op == self.source(&binary.op))
                }
                _ => false,
            };
            if does_something {
                let description = format!("{} is left out", quoted(self.source(expr)));
                self.add(statement, Replacement::Nothing, description);
            }
        }
        visit::visit_stmt(self, statement);
    }

    fn visit_expr(&mut self, expr: &'ast Expr) {
        if is_planted(expr) {
            return;
        }
        if let Expr::If(choice) = expr
            && is_always_false(&choice.cond)
        {
            return choice.else_branch.iter().for_each(|(_, other)| self.visit_expr(other));
        }
        self.mutate(expr);
        visit::visit_expr(self, expr);
    }

    // Literals in patterns and types are not mutated.
    fn visit_pat(&mut self, _: &'ast syn::Pat) {}

    fn visit_type(&mut self, _: &'ast syn::Type) {}
}

/// Whether the expression tests for a planted defect, which no ordinary build has.
fn is_planted(expr: &Expr) -> bool {
    match expr {
        Expr::Unary(unary) => is_planted(&unary.expr),
        _ => is_always_false(expr),
    }
}

/// Whether the expression is false in every ordinary build.
fn is_always_false(expr: &Expr) -> bool {
    match expr {
        Expr::Call(call) => matches!(&*call.func, Expr::Path(path) if path.path.is_ident("planted")),
        Expr::Binary(both) => {
            matches!(both.op, BinOp::And(_)) && (is_always_false(&both.left) || is_always_false(&both.right))
        }
        _ => false,
    }
}

fn is_test_attribute(attribute: &Attribute) -> bool {
    attribute.path().is_ident("test")
        || attribute.path().is_ident("cfg") && attribute.parse_args::<syn::Ident>().is_ok_and(|name| name == "test")
}

/// Code on one line, and not too long for a report.
fn quoted(code: &str) -> String {
    let line = code.split_whitespace().collect::<Vec<_>>().join(" ");
    match line.char_indices().nth(MAX_QUOTE_LENGTH) {
        Some((end, _)) => format!("`{}...`", &line[..end]),
        None => format!("`{line}`"),
    }
}

/// Comparison operators, each with its replacement.
const COMPARISONS: &[(&str, &str)] = &[("<", "<="), ("<=", "<"), (">", ">="), (">=", ">"), ("==", "!="), ("!=", "==")];

/// Methods that are swapped for each other.
const PAIRS: &[(&str, &str)] = &[
    ("min", "max"),
    ("first", "last"),
    ("first_key_value", "last_key_value"),
    ("pop_first", "pop_last"),
    ("push_front", "push_back"),
    ("pop_front", "pop_back"),
    ("any", "all"),
    ("is_some", "is_none"),
    ("is_some_and", "is_none_or"),
    ("is_ok", "is_err"),
    ("and", "or"),
    ("min_by_key", "max_by_key"),
];

/// Formatting traits, whose implementations are not mutated.
const FORMATTING_TRAITS: &[&str] = &["Debug", "Display"];

/// The maximum number of characters of code in a report.
const MAX_QUOTE_LENGTH: usize = 90;

#[cfg(test)]
mod tests {
    use super::*;

    fn mutations(text: &str) -> Vec<String> {
        find(text).expect("Rust").into_iter().map(|mutant| mutant.description).collect()
    }

    #[test]
    fn every_kind_of_mutation() {
        let text = "fn f(a: &mut Vec<i32>) -> bool { a.push(3); a.len() < 2 && !a.is_empty() || a.first().is_some() }";
        let expected = [
            "`a.push(3)` is left out",
            "`4` instead of `3`",
            "`a.len() < 2 && !a.is_empty()` counts as false",
            "`a.len() <= 2` instead of `a.len() < 2`",
            "`a.len() < 2` counts as true",
            "`3` instead of `2`",
            "`!a.is_empty()` counts as true",
            "`a.is_empty()` instead of `!a.is_empty()`",
            "`a.last()` instead of `a.first()`",
            "`a.first().is_none()` instead of `a.first().is_some()`",
            "`a.first().is_some()` counts as false",
        ];
        let mut found = mutations(text);
        found.sort();
        let mut expected = expected.map(str::to_owned).to_vec();
        expected.sort();
        assert_eq!(found, expected);
    }

    #[test]
    fn a_field_can_fall_back_to_the_base_struct() {
        assert_eq!(mutations("fn f(b: B) -> B { B { x: g(), ..b } }"), ["x is not set"]);
        assert_eq!(mutations("fn f() -> B { B { x: g() } }"), Vec::<String>::new());
    }

    #[test]
    fn exempt_code_is_not_mutated() {
        let text = "const N: u32 = 1 + 2; #[cfg(test)] mod tests { fn f() -> u32 { 1 } } impl fmt::Debug for A { fn f() { g(); } }
            fn f(x: u32) -> bool { if let Some(1) = x && planted(Defect::A) { x < 2 } else { !planted(Defect::B) } }
            const fn g() -> u32 { 1 }";
        assert_eq!(mutations(text), Vec::<String>::new());
    }
}
