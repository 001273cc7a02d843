use aws_lc_rs::{
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair, KeyPair},
};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;
use crate::Role;

#[test]
fn a_signed_token_says_what_its_bearer_may_do() {
    let (signer, guard) = (Signer::ed25519("one"), guard("any"));
    publish_keys(&guard, &[&signer], NOW);
    let claims = verify(&guard, &signer.sign(&body(&["orders:write"])), NOW).unwrap();
    assert_eq!(claims.subject, "somebody");
    assert!(claims.may(Role::WRITER, Some("orders")) && !claims.may(Role::READER, Some("bills")));
    assert!(guard.claims(Some(&format!("bEaReR  {}", signer.sign(&body(&[])))), NOW).is_ok(), "as headers are written");
}

#[test]
fn the_groups_of_a_token_add_their_roles() {
    let (signer, guard) = (Signer::ed25519("one"), guard("any"));
    publish_keys(&guard, &[&signer], NOW);
    for (groups, is_admin) in
        [(json!(["sales", "finance"]), true), (json!("finance"), true), (json!(["sales", 1]), false)]
    {
        let mut body = body(&["orders:write"]);
        body["groups"] = groups;
        let claims = verify(&guard, &signer.sign(&body), NOW).unwrap();
        assert_eq!(
            [claims.may(Role::WRITER, Some("orders")), claims.may(Role::ADMIN, Some("bills"))],
            [true, is_admin]
        );
    }
}

#[test]
fn each_kind_of_key_signs() {
    for signer in [Signer::ed25519("one"), Signer::p256("one")] {
        let guard = guard("any");
        publish_keys(&guard, &[&signer], NOW);
        assert!(verify(&guard, &signer.sign(&body(&[])), NOW).is_ok());
    }
}

#[test]
fn rsa_signs_too() {
    let guard = guard("any");
    let keys = json!({ "keys": [{ "kty": "RSA", "kid": "rsa", "e": "AQAB", "n": RSA_MODULUS }] });
    guard.on_fetched(0, Ok(keys.to_string().into_bytes()), NOW).unwrap();
    assert_eq!(verify(&guard, RSA_TOKEN, NOW).unwrap().subject, "somebody");
    let forged = RSA_TOKEN.replacen(".eyJzdWIi", ".eyJzdWIj", 1);
    assert_eq!(verify(&guard, &forged, NOW).unwrap_err(), Refusal::Signature);
}

#[test]
fn a_key_set_is_read_as_providers_publish_it() {
    let is_accepted = |keys: &[Value]| {
        let guard = guard("any");
        let _ = guard.on_fetched(0, Ok(json!({ "keys": keys }).to_string().into_bytes()), NOW);
        verify(&guard, RSA_TOKEN, NOW).is_ok()
    };
    let key = |name: &str, value: Value| {
        let mut key = json!({ "kty": "RSA", "kid": "rsa", "e": "AQAB", "n": RSA_MODULUS });
        key[name] = value;
        key
    };
    let padded = [&[0], &BASE64_URL_SAFE_NO_PAD.decode(RSA_MODULUS).unwrap()[..]].concat();
    assert!(is_accepted(&[key("n", BASE64_URL_SAFE_NO_PAD.encode(padded).into())]));
    assert!(is_accepted(&[key("use", "sig".into()), key("use", "enc".into())]), "it displaces no key for signatures");
    for (name, value) in
        [("use", json!("enc")), ("alg", json!("RSA-OAEP")), ("alg", json!("PS512")), ("key_ops", json!(["wrapKey"]))]
    {
        assert!(!is_accepted(&[key(name, value)]), "{name}");
    }
}

#[test]
fn an_empty_set_withdraws_every_key() {
    let (signer, guard) = (Signer::ed25519("one"), guard("any"));
    publish_keys(&guard, &[&signer], NOW);
    assert!(guard.on_fetched(0, Ok(br#"{"keys": []}"#.into()), NOW).is_err());
    assert!(verify(&guard, &signer.sign(&body(&[])), NOW).is_err());
}

#[test]
fn a_token_of_another_issuer_is_rejected() {
    let (signer, mut guard) = (Signer::ed25519("one"), guard("any"));
    Arc::make_mut(&mut guard.rules).issuer = "https://id.example/ours".into();
    publish_keys(&guard, &[&signer], NOW);
    let from = |issuer: Value| {
        let mut body = body(&[]);
        body["iss"] = issuer;
        verify(&guard, &signer.sign(&body), NOW).map(drop)
    };
    assert_eq!(from("https://id.example/ours".into()), Ok(()));
    assert_eq!(
        [from("https://id.example/theirs".into()), from(Value::Null)],
        [Err(Refusal::Issuer), Err(Refusal::Issuer)]
    );
}

#[test]
fn invalid_tokens_are_rejected() {
    let (signer, other, guard) = (Signer::ed25519("one"), Signer::ed25519("one"), guard("meridian"));
    publish_keys(&guard, &[&signer], NOW);
    let check = |token: &str, expected| assert_eq!(verify(&guard, token, NOW).unwrap_err(), expected, "{token}");
    let with = |name: &str, value: Value| {
        let mut body = body(&["orders:write"]);
        body[name] = value;
        signer.sign(&body)
    };
    check(&with("exp", json!(NOW - 10)), Refusal::Expired);
    check(&with("exp", json!("soon")), Refusal::Signature);
    check(&with("nbf", json!(NOW + 11)), Refusal::Early);
    check(&with("iat", json!(NOW + 11)), Refusal::Early);
    check(&with("aud", json!("another")), Refusal::Audience);
    check(&with("aud", Value::Null), Refusal::Audience);
    check(&with("sub", json!(7)), Refusal::NoSubject);
    check(&other.sign(&body(&[])), Refusal::Signature);
    check(&token(&json!({"alg": "none", "kid": "one"}), &body(&[]), |_| Vec::new()), Refusal::Malformed);
    check(&token(&json!({"alg": "HS256", "kid": "one"}), &body(&[]), |_| vec![0; 32]), Refusal::Signature);
    check(&token(&json!({"alg": "EdDSA"}), &body(&[]), |_| vec![0; 64]), Refusal::NoKey);
    check(&"x".repeat(40_000), Refusal::TooLong);
    check("a.b", Refusal::Malformed);
    for missing in [None, Some(""), Some("Basic eDp5"), Some("Bearer")] {
        assert_eq!(guard.claims(missing, NOW).unwrap_err(), Refusal::Missing);
    }
}

#[test]
fn a_server_without_an_audience_refuses_the_tokens_of_other_services() {
    let (signer, guard) = (Signer::ed25519("one"), guard(""));
    publish_keys(&guard, &[&signer], NOW);
    let mut body = body(&["orders:write"]);
    assert_eq!(verify(&guard, &signer.sign(&body), NOW).unwrap_err(), Refusal::NoOwnAudience);
    body["aud"] = Value::Null;
    assert!(verify(&guard, &signer.sign(&body), NOW).is_ok());
}

#[test]
fn clocks_may_differ_a_little() {
    let (signer, guard) = (Signer::ed25519("one"), guard("any"));
    publish_keys(&guard, &[&signer], NOW);
    let mut body = body(&[]);
    (body["exp"], body["nbf"]) = (json!(NOW + 100), json!(NOW + 9));
    let token = signer.sign(&body);
    assert!(verify(&guard, &token, NOW).is_ok());
    assert!(verify(&guard, &token, NOW + 109).is_ok());
    assert_eq!(verify(&guard, &token, NOW + 110).unwrap_err(), Refusal::Expired);
}

#[test]
fn a_new_key_is_fetched_when_a_token_names_it() {
    let (old, new, guard) = (Signer::ed25519("old"), Signer::ed25519("new"), guard("any"));
    assert_eq!(guard.due_fetches(NOW).len(), 1, "at the start");
    publish_keys(&guard, &[&old], NOW);
    let token = new.sign(&body(&[]));
    assert_eq!(verify(&guard, &token, NOW + 5).unwrap_err(), Refusal::UnknownKey, "they were just asked");
    assert_eq!(guard.due_fetches(NOW + 10), []);
    assert_eq!(verify(&guard, &token, NOW + 10).unwrap_err(), Refusal::KeyIsAwaited);
    assert_eq!(guard.due_fetches(NOW + 10), [KeyFetch { source: 0, address: "keys.json".into() }]);
    publish_keys(&guard, &[&old, &new], NOW + 10);
    assert!(verify(&guard, &token, NOW + 10).is_ok());
}

#[test]
fn withdrawing_a_key_invalidates_its_tokens() {
    let (old, new, guard) = (Signer::ed25519("old"), Signer::ed25519("new"), guard("any"));
    publish_keys(&guard, &[&old, &new], NOW);
    let token = old.sign(&body(&[]));
    assert!(verify(&guard, &token, NOW).is_ok());
    publish_keys(&guard, &[&new], NOW + 60);
    assert!(verify(&guard, &token, NOW + 60).is_err());
}

#[test]
fn a_token_is_not_cached_if_its_key_is_withdrawn_during_verification() {
    let (old, new, guard) = (Signer::ed25519("old"), Signer::ed25519("new"), guard("any"));
    publish_keys(&guard, &[&old], NOW);
    let token = old.sign(&body(&[]));
    let keys = guard.lock().keys.clone();
    publish_keys(&guard, &[&new], NOW);
    assert!(guard.verify_and_cache(&token, &keys, NOW).is_ok(), "the call began before the withdrawal");
    assert_eq!(verify(&guard, &token, NOW).unwrap_err(), Refusal::UnknownKey);
}

#[test]
fn keys_stay_valid_for_a_day_without_their_source() {
    let (signer, guard) = (Signer::ed25519("one"), guard("any"));
    publish_keys(&guard, &[&signer], NOW);
    let day = 24 * 3600;
    let mut body = body(&[]);
    body["exp"] = json!(NOW + 2 * day);
    let token = signer.sign(&body);
    assert_eq!(guard.on_fetched(0, Err("is gone".into()), NOW + day - 1).unwrap_err(), "is gone");
    assert!(verify(&guard, &token, NOW + day - 1).is_ok());
    assert!(guard.on_fetched(0, Ok(b"rubbish".to_vec()), NOW + day).is_err());
    assert!(verify(&guard, &token, NOW + day).is_err());
}

#[test]
fn a_certificate_and_a_token_add_up() {
    let (guard, signer) = (guard("any"), Signer::ed25519("one"));
    publish_keys(&guard, &[&signer], NOW);
    let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
    let (known, unknown) = (names(&["mail.example", "billing.example"]), names(&["other"]));
    let by_certificate = guard.caller(None, &known, NOW).unwrap();
    assert_eq!(by_certificate.subject(), "billing.example");
    assert!(by_certificate.may(Role::WRITER, Some("orders")) && !by_certificate.may(Role::READER, Some("bills")));

    let header = |body: &Value| format!("Bearer {}", signer.sign(body));
    let token = header(&body(&["bills:read"]));
    let both = guard.caller(Some(&token), &known, NOW).unwrap();
    assert_eq!(both.subject(), "somebody");
    assert!(both.may(Role::WRITER, Some("orders")) && both.may(Role::READER, Some("bills")));

    assert_eq!(guard.caller(None, &unknown, NOW).unwrap_err(), Refusal::Missing);
    let expired = header(&json!({"sub": "somebody", "exp": NOW - 60}));
    assert_eq!(guard.caller(Some(&expired), &known, NOW).unwrap_err(), Refusal::Expired, "it is not overlooked");
}

#[test]
fn a_permission_of_a_certificate_that_cannot_be_read() {
    let config = Authorization {
        issuer: String::new(),
        key_sources: Vec::new(),
        refresh: Duration::from_secs(60),
        permissions_claim: "permissions".into(),
        permissions_pattern: String::new(),
        audience: config::Audience::Unnamed,
        certificates: [("ops".to_owned(), vec!["orders:owner".to_owned()])].into(),
        groups_claim: "groups".into(),
        groups: Default::default(),
        external_authorizer: None,
    };
    assert_eq!(
        Guard::new(&config).unwrap_err().to_string(),
        "global.authorization.certificatePermissions.ops: \"orders:owner\" is not a permission; write one as \
         orders:read"
    );
}

proptest! {
    #[test]
    fn no_text_makes_it_panic(text in "\\PC{0,200}", dots in "[A-Za-z0-9_-]{0,40}\\.[A-Za-z0-9_-]{0,40}\\.[A-Za-z0-9_-]{0,40}") {
        let guard = guard("any");
        prop_assert!(verify(&guard, &text, NOW).is_err());
        prop_assert!(verify(&guard, &dots, NOW).is_err());
        prop_assert!(guard.on_fetched(0, Ok(text.into_bytes()), NOW).is_err());
    }
}

fn guard(audience: &str) -> Guard {
    let config = Authorization {
        issuer: String::new(),
        key_sources: vec!["keys.json".into()],
        refresh: Duration::from_secs(60),
        permissions_claim: "permissions".into(),
        permissions_pattern: String::new(),
        audience: match audience {
            "" => config::Audience::Unnamed,
            "any" => config::Audience::Any,
            name => config::Audience::Named(name.into()),
        },
        certificates: [("billing.example".to_owned(), vec!["orders:write".to_owned()])].into(),
        groups_claim: "groups".into(),
        groups: [("finance".to_owned(), vec!["bills:admin".to_owned()])].into(),
        external_authorizer: None,
    };
    Guard::new(&config).unwrap()
}

/// Completes a key fetch with the public keys of `signers`.
fn publish_keys(guard: &Guard, signers: &[&Signer], now: i64) {
    let _ = guard.due_fetches(now);
    let keys: Vec<_> = signers.iter().map(|signer| signer.public.clone()).collect();
    guard.on_fetched(0, Ok(json!({ "keys": keys }).to_string().into_bytes()), now).unwrap();
}

fn verify(guard: &Guard, token: &str, now: i64) -> Result<Arc<Claims>, Refusal> {
    guard.claims(Some(&format!("Bearer {token}")), now)
}

fn body(permissions: &[&str]) -> Value {
    json!({ "sub": "somebody", "aud": ["x", "meridian"], "exp": NOW + 3600, "permissions": permissions })
}

fn token(header: &Value, body: &Value, sign: impl Fn(&[u8]) -> Vec<u8>) -> String {
    let [header, body] = [header, body].map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string()));
    let message = format!("{header}.{body}");
    let signature = BASE64_URL_SAFE_NO_PAD.encode(sign(message.as_bytes()));
    format!("{message}.{signature}")
}

type Sign = Box<dyn Fn(&[u8]) -> Vec<u8>>;

/// Signs tokens, as an identity provider does.
struct Signer {
    header: Value,
    public: Value,
    sign: Sign,
}

impl Signer {
    fn ed25519(id: &str) -> Self {
        let made = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).unwrap();
        let key = Ed25519KeyPair::from_pkcs8(made.as_ref()).unwrap();
        let x = BASE64_URL_SAFE_NO_PAD.encode(key.public_key());
        Self {
            header: json!({ "alg": "EdDSA", "kid": id }),
            public: json!({ "kty": "OKP", "crv": "Ed25519", "kid": id, "x": x }),
            sign: Box::new(move |message| key.sign(message).as_ref().to_vec()),
        }
    }

    fn p256(id: &str) -> Self {
        let (kind, random) = (&ECDSA_P256_SHA256_FIXED_SIGNING, SystemRandom::new());
        let made = EcdsaKeyPair::generate_pkcs8(kind, &random).unwrap();
        let key = EcdsaKeyPair::from_pkcs8(kind, made.as_ref()).unwrap();
        let (x, y) = key.public_key().as_ref()[1..].split_at(32);
        let [x, y] = [x, y].map(|part| BASE64_URL_SAFE_NO_PAD.encode(part));
        Self {
            header: json!({ "alg": "ES256", "kid": id }),
            public: json!({ "kty": "EC", "crv": "P-256", "kid": id, "x": x, "y": y }),
            sign: Box::new(move |message| key.sign(&random, message).unwrap().as_ref().to_vec()),
        }
    }

    fn sign(&self, body: &Value) -> String {
        token(&self.header, body, &self.sign)
    }
}

const NOW: i64 = 1_800_000_000;

/// The modulus of a key that was generated for this test and discarded.
const RSA_MODULUS: &str = "u37xreVGLYpBLHR2rR6aqIfbshwgo9vSXGX5zelmqyaYly6q00CpFHuVv6QHHkZpLc_w4RDvk5JU7Pn0qXbr7CCslzGHZfgf3qJF\
    jXA7hF1uxS9f9eWWLBtZNHQw0gwV02M-ZQ43s1BMEF-b_BvW04lEQ12gK1meNFXDcO2GEoZrVLpkO_OGZnOiZzYxj35C0leciQGl\
    2mQ2nmE-2L17bg46zVpcqSJ9u_LXD3eH3PK0lX89l11Aua4Euhr8ZnG9QDyqUyKVDXCmEE6JD9geA22E6PugylOw-brEk8XVvlSf\
    5g1YoDmd9PR1f_Urzr3H20Hifdl0J44A7FIMfFEiZQ";

/// Signed by that key with RS256.
const RSA_TOKEN: &str = "eyJhbGciOiJSUzI1NiIsImtpZCI6InJzYSJ9.eyJzdWIiOiJzb21lYm9keSJ9.GZ61IlX5W8cx3JuJcEvDFnKH6mZhUXohioUgRz\
    EEL28FAc5xP_m9lANm_V8WC7JaH1qNxURXeAinghBd93cS9J3pSRUE22_fWm57TWfXT0UcDSTsmjMrU2RLz2l5hn_e5KTvc_blOY\
    P_0SL6DnkP5RggAnNqAaPt95fLhQL6XXHJwFlCC797wCA1ni4OA04RA2_nlhiviPnYJBikuIx-5ktzqgWePmyRfxZlxEgFqtDHg4\
    8FS2EFPIljT6KsRyZS9IvHFIpvoI-YQiRypGEx39JoXCjJs0mIJ0WT1LYGFcab5aSWFnXT3mxvP3M48CuO0-HpwgtHm_HxcsVAg6\
    2vGw";
