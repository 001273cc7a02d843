//! Adds optional fields to the steps of a conversation, and occasionally an edge-case value.

use simulations::random::Random;

/// Which fields are added to the steps of one conversation.
#[derive(Clone, Copy)]
pub(super) struct FieldOptions {
    /// The probability of each harmless field, in parts per million.
    pub(super) optional_ppm: u32,
    /// The probability that a step gets an edge-case field.
    pub(super) edge_case_ppm: u32,
    pub(super) has_attributes: bool,
}

pub(super) fn add_fields(
    step: &str,
    FieldOptions { optional_ppm, edge_case_ppm, has_attributes }: FieldOptions,
    random: &mut Random,
) -> String {
    // Step prefixes come first.
    let mut words: Vec<_> = step.split(' ').collect();
    let before = words.chunks(2).take_while(|pair| ["at", "on", "other"].contains(&pair[0])).count();
    let rest = words.split_off((2 * before).min(words.len())).join(" ");
    let mut add = |part: &str, table: &'static str| {
        let (mut fields, part) = (Vec::new(), part.trim());
        let mut place = None;
        for (verbs, given) in table.lines().filter_map(|line| line.split_once(": ")) {
            let (is_edge_case, verbs) = verbs.strip_prefix("? ").map_or((false, verbs), |verbs| (true, verbs));
            let Some(words) = verbs.split(", ").find_map(|verb| match_verb(part, verb)) else { continue };
            let given: Vec<_> = given.split(" | ").filter(|it| has_attributes || !it.contains("search_attr")).collect();
            place = Some(words);
            match is_edge_case {
                true => fields.extend(random.chance(edge_case_ppm).then(|| *random.pick(&given))),
                false => fields.extend(given.into_iter().filter(|_| random.chance(optional_ppm))),
            }
        }
        // The step's own fields come last, so they take precedence.
        let mut words: Vec<_> = part.split(' ').collect();
        place.into_iter().for_each(|place| drop(words.splice(place..place, fields.clone())));
        let is_command = place.is_some() && !part.starts_with("with") && table.starts_with("with");
        words.extend((is_command && random.chance(optional_ppm)).then_some(COMMAND_METADATA));
        words.join(" ")
    };
    let (calls, commands) = include_str!("garnish.txt").split_once("\n\n").expect("it has two parts");
    let rest = match rest.split_once(' ').unwrap_or((&rest, "")) {
        (verb @ ("decide" | "complete"), all) => {
            let parts = ["with"].into_iter().chain(all.split(';')).map(|part| add(part, commands));
            format!("{verb} {}", Vec::from_iter(parts.filter(|part| !part.is_empty() && part != "with")).join("; "))
        }
        _ => add(&rest, calls),
    };
    words.push(rest.trim());
    words.join(" ")
}

/// The fields that a command has in addition to its attributes.
const COMMAND_METADATA: &str = "; and user_metadata.summary=3 event_group_markers.label=g";

/// The number of words in `verb`, if the step starts with it. `_` matches any word.
fn match_verb(step: &str, verb: &str) -> Option<usize> {
    let mut words = step.split(' ');
    verb.split(' ')
        .all(|part| words.next().is_some_and(|word| part == "_" || part == word))
        .then(|| verb.split(' ').count())
}
