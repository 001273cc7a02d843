//! Translates filters to the search engine's query DSL.

use replicator::{ids::NamespaceId, time::Timestamp};
use serde_json::{Value as Json, json};
use store::visibility::{
    filter::{Attribute, Column, Comparison, Condition, Order, Query, Value},
    token::After,
};

use super::document::{NAMESPACE, SOURCE, TERMS, name, value};

/// The body of a search for one run more than the page size.
pub(super) fn list(namespace: NamespaceId, query: &Query, size: usize, after: Option<After>) -> Json {
    let default_order = [Column::CloseTime, Column::StartTime, Column::RunId]
        .map(|column| Order { attribute: Attribute::Column(column), descending: true });
    let orders = || query.order_by.iter().chain(&default_order);
    let mut body =
        json!({"query": runs(namespace, query), "size": size + 1, "track_total_hits": false, "_source": SOURCE});
    body["sort"] = orders().map(sort).collect();
    if let Some(After { closed, started, run, keys }) = after {
        let keys =
            keys.into_iter().chain([Value::Number(closed), Value::Number(started), Value::Text(run.to_string())]);
        body["search_after"] = orders().zip(keys).map(|(order, key)| value(&order.attribute, &key)).collect();
    }
    body
}

/// The body of a search that counts.
pub(super) fn count(namespace: NamespaceId, query: &Query) -> Json {
    let mut body = json!({"query": runs(namespace, query), "size": 0, "track_total_hits": true});
    if query.group_by.is_some() {
        body["aggs"] =
            json!({"groups": {"terms": {"field": "ExecutionStatus", "size": 100, "order": {"_key": "asc"}}}});
    }
    body
}

fn sort(order: &Order) -> Json {
    let attribute = &order.attribute;
    let direction = if order.descending { "desc" } else { "asc" };
    let mut options = json!({"order": direction, "missing": value(attribute, &attribute.lowest())});
    match attribute {
        Attribute::Column(Column::CloseTime) => options["missing"] = Timestamp::MAX.0.into(),
        Attribute::Column(_) => {}
        Attribute::Field(field) => {
            options["nested"] = json!({"path": "Sorted", "filter": {"term": {"Sorted.Name": name(field)}}});
            return json!({"Sorted.Term": options});
        }
    }
    json!({attribute.name(): options})
}

fn runs(namespace: NamespaceId, query: &Query) -> Json {
    let condition = query.condition.iter().map(|condition| condition_query(condition, true));
    all(condition.chain([json!({"term": {NAMESPACE: namespace.to_string()}})]))
}

/// Matches the runs for which a condition evaluates to `truth`. A run for which it is null matches neither true nor
/// false.
fn condition_query(condition: &Condition, truth: bool) -> Json {
    let (attribute, matches, truth) = match condition {
        Condition::All(parts) | Condition::Any(parts) => {
            let each = parts.iter().map(|part| condition_query(part, truth));
            return if matches!(condition, Condition::All(_)) == truth { all(each) } else { any(each) };
        }
        Condition::Not(part) => return condition_query(part, !truth),
        Condition::IsNull(attribute) => return if truth { not(has(attribute)) } else { has(attribute) },
        Condition::Compare(attribute, comparison, to) => {
            let matches = match comparison {
                Comparison::Equal | Comparison::NotEqual => {
                    json!({"term": {index_field(attribute): value(attribute, to)}})
                }
                Comparison::Less => range(attribute, &[("lt", to)]),
                Comparison::LessOrEqual => range(attribute, &[("lte", to)]),
                Comparison::Greater => range(attribute, &[("gt", to)]),
                Comparison::GreaterOrEqual => range(attribute, &[("gte", to)]),
            };
            (attribute, matches, truth != (*comparison == Comparison::NotEqual))
        }
        Condition::Between(attribute, low, high) => {
            (attribute, range(attribute, &[("gte", low), ("lte", high)]), truth)
        }
        Condition::In(attribute, values) => {
            let values: Json = values.iter().map(|one| value(attribute, one)).collect();
            (attribute, json!({"terms": {index_field(attribute): values}}), truth)
        }
        Condition::StartsWith(attribute, prefix) => {
            let prefix = value(attribute, &Value::Text(prefix.clone()));
            match is_long(&prefix) {
                true => (attribute, scripted(attribute, json!({"prefix": prefix})), truth),
                false => (attribute, json!({"prefix": {index_field(attribute): prefix}}), truth),
            }
        }
    };
    match truth {
        true => matches,
        false if attribute.is_multi_valued() => not(matches),
        false => all([has(attribute), not(matches)]),
    }
}

fn index_field(attribute: &Attribute) -> &str {
    if matches!(attribute, Attribute::Field(_)) { TERMS } else { attribute.name() }
}

fn has(attribute: &Attribute) -> Json {
    match attribute {
        Attribute::Column(column) => json!({"exists": {"field": column.name()}}),
        Attribute::Field(field) => json!({"term": {TERMS: name(field)}}),
    }
}

fn range(attribute: &Attribute, ends: &[(&str, &Value)]) -> Json {
    let mut bounds: Json = ends.iter().map(|(operator, end)| (*operator, value(attribute, end))).collect();
    if bounds.as_object().is_some_and(|bounds| bounds.values().any(is_long)) {
        return scripted(attribute, bounds);
    }
    // Bound an open end to the attribute's own terms. `>` is the character after `=`.
    match (attribute, ends) {
        (Attribute::Field(field), [("lt" | "lte", _)]) => bounds["gte"] = (name(field) + "=").into(),
        (Attribute::Field(field), [_]) => bounds["lt"] = (name(field) + ">").into(),
        _ => {}
    }
    json!({"range": {index_field(attribute): bounds}})
}

/// Lucene builds an automaton for a prefix or a range, and refuses to for more than about 1,000 bytes.
fn is_long(bound: &Json) -> bool {
    bound.as_str().is_some_and(|text| 900 < text.len())
}

/// A prefix or range query, evaluated by a script for each run.
fn scripted(attribute: &Attribute, bounds: Json) -> Json {
    let script =
        |field: &str| json!({"script": {"script": {"source": WITHIN, "params": {"field": field, "bounds": bounds}}}});
    match attribute {
        Attribute::Column(column) => script(column.name()),
        Attribute::Field(field) => {
            let own = all([json!({"term": {"Sorted.Name": name(field)}}), script("Sorted.Term")]);
            json!({"nested": {"path": "Sorted", "query": own}})
        }
    }
}

/// A Painless script. It compares code points, whose order is that of UTF-8.
const WITHIN: &str = "
    if (doc[params.field].size() == 0) { return false; }
    String text = doc[params.field].value;
    for (entry in params.bounds.entrySet()) {
        String how = entry.getKey(), bound = entry.getValue();
        int order = 0, at = 0;
        for (; order == 0 && at < text.length() && at < bound.length(); at++) {
            order = text.codePointAt(at) - bound.codePointAt(at);
        }
        if (order == 0) { order = text.length() - bound.length(); }
        boolean holds = how == 'prefix' ? text.startsWith(bound)
            : order == 0 ? how.endsWith('e') : how.startsWith(order < 0 ? 'l' : 'g');
        if (!holds) { return false; }
    }
    return true;";

fn all(parts: impl IntoIterator<Item = Json>) -> Json {
    json!({"bool": {"filter": Json::from_iter(parts)}})
}

fn any(parts: impl IntoIterator<Item = Json>) -> Json {
    let parts = Vec::from_iter(parts);
    if parts.is_empty() {
        json!({"match_none": {}})
    } else {
        json!({"bool": {"should": parts, "minimum_should_match": 1}})
    }
}

fn not(part: Json) -> Json {
    json!({"bool": {"must_not": part}})
}
