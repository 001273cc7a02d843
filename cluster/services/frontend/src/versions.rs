//! Which versions of clients and servers support each other.

use crate::{caller::Caller, errors::Error};

/// The version of Temporal's server that this server behaves like. Client libraries base decisions on it. Meridian's
/// own version is reported elsewhere.
pub const SERVER_VERSION: &str = "1.32.0";

/// The versions of client libraries that support this API, where that is known. Other libraries are not checked.
pub const SUPPORTED_CLIENTS: [(&str, &str); 8] = [
    ("Nexus-go-sdk", "<2.0.0"),
    ("temporal-cli", "<2.0.0"),
    ("temporal-go", "<2.0.0"),
    ("temporal-java", "<2.0.0"),
    ("temporal-php", "<2.0.0"),
    ("temporal-server", "<2.0.0"),
    ("temporal-typescript", "<2.0.0"),
    ("temporal-ui", "<3.0.0"),
];

/// Whether the caller's library and this server support each other.
pub(crate) fn check(caller: &Caller) -> Result<(), Error> {
    let (name, version) = (caller.header("client-name"), caller.header("client-version"));
    if name.is_empty() || version.is_empty() {
        return Ok(());
    }
    if let Some((_, supported)) = SUPPORTED_CLIENTS.iter().find(|(known, _)| *known == name) {
        let parsed = Version::parse(version)
            .map_err(|reason| Error::invalid(format!("Unable to parse client version: {reason}")))?;
        if !Range::parse(supported).expect("ours").contains(&parsed) {
            return Err(Error::ClientVersionNotSupported {
                name: name.into(),
                version: version.into(),
                supported: (*supported).into(),
            });
        }
    }
    let client_supported = caller.header("supported-server-versions");
    if !client_supported.is_empty() {
        let range = Range::parse(client_supported)
            .map_err(|reason| Error::invalid(format!("Unable to parse supported server versions: {reason}")))?;
        if !range.contains(&Version::parse(SERVER_VERSION).expect("ours")) {
            return Err(Error::ServerVersionNotSupported {
                version: SERVER_VERSION.into(),
                client_supported: client_supported.into(),
            });
        }
    }
    Ok(())
}

/// Whether the caller is a release of an SDK that asks for eager activities, and then does not run them.
pub(crate) fn mishandles_eager_activities(caller: &Caller) -> bool {
    let version = caller.header("client-version");
    match caller.header("client-name") {
        "temporal-typescript" => Version::parse(version).is_ok_and(|version| version.numbers < [1, 4, 4]),
        "temporal-python" => version.starts_with("0.1a") || matches!(version, "0.1b1" | "0.1b2"),
        _ => false,
    }
}

/// A semantic version, without its build metadata.
#[derive(Clone, Debug, Eq, PartialEq)]
struct Version {
    numbers: [u64; 3],
    /// The identifiers after a hyphen. A pre-release sorts before the release with the same numbers.
    pre_release: Option<String>,
}

impl Version {
    fn parse(text: &str) -> Result<Self, &'static str> {
        let text = text.split('+').next().unwrap_or_default();
        let (numbers, pre_release) = match text.split_once('-') {
            Some((numbers, pre_release)) => (numbers, Some(pre_release.to_owned())),
            None => (text, None),
        };
        let mut parts = numbers.split('.');
        let mut number = || {
            let part = parts.next().ok_or("No Major.Minor.Patch elements found")?;
            let is_number = !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
            if is_number { part.parse().map_err(|_| TOO_LARGE) } else { Err("Invalid character(s) found in a number") }
        };
        // If a client sends no valid version, this is the first error that it sees.
        if numbers.split('.').count() != 3 {
            return Err("No Major.Minor.Patch elements found");
        }
        Ok(Self { numbers: [number()?, number()?, number()?], pre_release })
    }

    fn compare(&self, other: &Self) -> std::cmp::Ordering {
        self.numbers.cmp(&other.numbers).then_with(|| match (&self.pre_release, &other.pre_release) {
            (None, None) => std::cmp::Ordering::Equal,
            (None, Some(_)) => std::cmp::Ordering::Greater,
            (Some(_), None) => std::cmp::Ordering::Less,
            (Some(a), Some(b)) => a.cmp(b),
        })
    }
}

/// Alternatives, each a list of bounds that must all hold: `>=1.0.0 <2.0.0 || >3.0.0`.
#[derive(Clone, Debug)]
struct Range(Vec<Vec<(Bound, Version)>>);

#[derive(Clone, Copy, Debug)]
enum Bound {
    Below,
    AtMost,
    Above,
    AtLeast,
    Equal,
    Not,
}

impl Range {
    fn parse(text: &str) -> Result<Self, &'static str> {
        let alternative = |text: &str| {
            let bounds: Vec<_> = text.split_whitespace().map(Self::bound).collect::<Result<_, _>>()?;
            if bounds.is_empty() { Err("an alternative is empty") } else { Ok(bounds) }
        };
        text.split("||").map(alternative).collect::<Result<_, _>>().map(Self)
    }

    fn bound(text: &str) -> Result<(Bound, Version), &'static str> {
        const BOUNDS: [(&str, Bound); 8] = [
            ("<=", Bound::AtMost),
            (">=", Bound::AtLeast),
            ("==", Bound::Equal),
            ("!=", Bound::Not),
            ("<", Bound::Below),
            (">", Bound::Above),
            ("=", Bound::Equal),
            ("!", Bound::Not),
        ];
        let found = BOUNDS.iter().find_map(|(sign, bound)| Some((*bound, text.strip_prefix(sign)?)));
        let (bound, version) = found.unwrap_or((Bound::Equal, text));
        Ok((bound, Version::parse(version)?))
    }

    fn contains(&self, version: &Version) -> bool {
        self.0.iter().any(|bounds| {
            bounds.iter().all(|(bound, limit)| {
                let order = version.compare(limit);
                match bound {
                    Bound::Below => order.is_lt(),
                    Bound::AtMost => order.is_le(),
                    Bound::Above => order.is_gt(),
                    Bound::AtLeast => order.is_ge(),
                    Bound::Equal => order.is_eq(),
                    Bound::Not => order.is_ne(),
                }
            })
        })
    }
}

const TOO_LARGE: &str = "a number is too large";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges() {
        let check = |range: &str, inside: &[&str], outside: &[&str]| {
            let range = Range::parse(range).unwrap();
            for version in inside {
                assert!(range.contains(&Version::parse(version).unwrap()), "{version} in {range:?}");
            }
            for version in outside {
                assert!(!range.contains(&Version::parse(version).unwrap()), "{version} not in {range:?}");
            }
        };
        check("<2.0.0", &["0.0.1", "1.99.99", "2.0.0-rc.1"], &["2.0.0", "2.0.1", "10.0.0"]);
        check(">=1.0.0 <2.0.0", &["1.0.0", "1.32.0+build-7"], &["0.9.0", "2.0.0", "1.0.0-beta"]);
        check("<1.0.0 || >=3.0.0", &["0.1.0", "3.0.0"], &["1.0.0", "2.9.9"]);
        check("1.2.3", &["1.2.3"], &["1.2.4"]);
        check("!1.2.3 >1.0.0", &["1.2.4"], &["1.2.3", "1.0.0"]);
    }

    #[test]
    fn malformed_versions_and_ranges_are_rejected() {
        for text in ["", "abc", "1", "1.2", "1.2.3.4", "1.2.x", "1..2", "-1.2.3", "99999999999999999999.0.0"] {
            assert!(Version::parse(text).is_err(), "{text}");
        }
        for text in ["", "xx", "<2.0.0 ||", "<<1.0.0", "> 1.0.0"] {
            assert!(Range::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn only_early_sdks_get_no_eager_activities() {
        for (name, version, expected) in [
            ("temporal-typescript", "1.4.3", true),
            ("temporal-typescript", "1.11.0", false),
            ("temporal-python", "0.1b2", true),
            ("temporal-go", "1.0.0", false),
        ] {
            let worker = crate::caller::tests::caller(
                "RespondWorkflowTaskCompleted",
                &[("client-name", name), ("client-version", version)],
            );
            assert_eq!(mishandles_eager_activities(&worker), expected, "{name} {version}");
        }
    }

    #[test]
    fn callers() {
        let check = |headers: &[(&'static str, &str)], expected: Option<&str>| {
            let caller = crate::caller::tests::caller("GetSystemInfo", headers);
            let message = check(&caller).err().map(|error| tonic::Status::from(error).message().to_owned());
            assert_eq!(message.as_deref(), expected, "{headers:?}");
        };
        check(&[], None);
        check(&[("client-name", "temporal-go"), ("client-version", "1.48.0")], None);
        check(
            &[("client-name", "temporal-go"), ("client-version", "3.0.0")],
            Some("Client version 3.0.0 is not supported. Server supports temporal-go versions: <2.0.0"),
        );
        check(
            &[("client-name", "temporal-go"), ("client-version", "abc")],
            Some("Unable to parse client version: No Major.Minor.Patch elements found"),
        );
        check(&[("client-name", "temporal-python"), ("client-version", "abc")], None);
        // This header is ignored without a client name and version.
        check(&[("supported-server-versions", ">=2.0.0")], None);
        let python = [("client-name", "temporal-python"), ("client-version", "1.0.0")];
        let with = |range| [python[0], python[1], ("supported-server-versions", range)];
        check(&with(">=1.0.0 <2.0.0"), None);
        check(
            &with(">=2.0.0"),
            Some("Server version 1.32.0 is not supported. Client supports server versions: >=2.0.0"),
        );
        check(&with("x"), Some("Unable to parse supported server versions: No Major.Minor.Patch elements found"));
    }
}
