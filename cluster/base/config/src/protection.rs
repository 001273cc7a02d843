//! Security-relevant keys. An unknown key that resembles one of them prevents startup.

use crate::spelling::nearest;

/// Whether a server may be left unprotected, or send secrets in the clear, if this known key is missing.
pub(crate) fn is_security_relevant(known: &str) -> bool {
    const OTHERS: [&str; 5] = ["global", "membership", "bindOnLocalHost", "bindOnIP", "scheme"];
    OTHERS.contains(&known) || SECTIONS.iter().any(|(name, _)| *name == known)
}

/// The setting that an unknown key seems to mean, wherever in the file that key is.
pub(crate) fn meant_by(name: &str) -> Option<&'static str> {
    let near = nearest(name, SECTIONS.map(|(name, _)| name))?;
    SECTIONS.into_iter().find(|(name, _)| *name == near).map(|(_, place)| place)
}

/// Names that people write, and the setting that each one means.
const SECTIONS: [(&str, &str); 10] = [
    ("tls", TLS),
    ("ssl", TLS),
    ("authorization", AUTHORIZATION),
    ("authentication", AUTHORIZATION),
    ("auth", AUTHORIZATION),
    ("authorizer", "global.authorization.authorizer"),
    ("requireClientAuth", "global.tls.frontend.server.requireClientAuth"),
    ("audit", "global.audit"),
    ("clusterTokens", "global.clusterTokens"),
    ("gossipKeyFile", "global.membership.gossipKeyFile"),
];

const TLS: &str = "global.tls, or the tls of a datastore,";
const AUTHORIZATION: &str = "global.authorization";

#[cfg(test)]
mod tests {
    use crate::parse;

    #[test]
    fn a_key_that_was_meant_to_protect_is_not_ignored() {
        let refusal = |text: &str| {
            let problems = parse(text, None).unwrap_err().into_iter().filter(|found| found.text.contains("known key"));
            problems.map(|found| format!("{}: {}", found.path, found.text)).collect::<String>()
        };
        for (text, path, meant) in [
            ("global: {authorisation: {}}", "global.authorisation", "authorization"),
            ("global: {TLS: {}}", "global.TLS", "tls"),
            ("global: {auth: {}}", "global.auth", "global.authorization"),
            ("globals: {}", "globals", "global"),
            ("authorization: {}", "authorization", "global.authorization"),
            ("global: {tls: {fronted: {}}}", "global.tls.fronted", "frontend"),
            ("global: {tls: {frontend: {server: {certfile: a}}}}", "global.tls.frontend.server.certfile", "certFile"),
            (
                "services: {frontend: {rpc: {bindOnLocalhost: true}}}",
                "services.frontend.rpc.bindOnLocalhost",
                "bindOnLocalHost",
            ),
        ] {
            assert_eq!(refusal(text), format!("{path}: is not a known key; is {meant} meant?"));
        }
        assert_eq!(refusal("global: {colour: red, metrcis: {}}"), "", "other keys stay notices");
    }
}
