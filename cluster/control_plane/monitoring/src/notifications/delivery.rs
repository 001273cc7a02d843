//! Delivers one notification to one receiver.

use std::{fs, process::Stdio, time::Duration};

use adapters::{web, web::Post};
use aws_lc_rs::hmac;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use config::NotificationTarget;
use proto::meridian::persistence::v1::Notice;
use replicator::time::Timestamp;
use tokio::{io::AsyncWriteExt as _, process::Command, time::timeout};

/// The loggable form of a receiver's [`name`]: only a URL's origin, or a command's executable.
pub(crate) fn redacted(name: &str) -> String {
    web::redacted(name.split(' ').next().unwrap_or_default())
}

/// The name of a receiver in the outbox.
pub(crate) fn name(receiver: &NotificationTarget) -> String {
    match receiver {
        NotificationTarget::Url { url, .. } => url.clone(),
        NotificationTarget::Command(words) => words.join(" "),
    }
}

/// Delivers a notification.
///
/// # Errors
///
/// Why delivery failed. The receiver may have processed the notification anyway.
pub(crate) async fn deliver(receiver: &NotificationTarget, notice: &Notice, now: Timestamp) -> Result<(), String> {
    match receiver {
        NotificationTarget::Url { url, secret } => {
            let time = now.seconds().to_string();
            let mut headers = vec![("webhook-id", notice.id.clone()), ("webhook-timestamp", time.clone())];
            if let Some(file) = secret {
                let secret = fs::read_to_string(file).map_err(|error| format!("{}: {error}", file.display()))?;
                headers.push(("webhook-signature", sign(&secret, &notice.id, &time, &notice.body)?));
            }
            let post = Post { headers, body: notice.body.to_vec() };
            web::call(url, Some(post), DELIVERY_TIMEOUT).await.map(drop)
        }
        NotificationTarget::Command(words) => {
            let outcome = timeout(DELIVERY_TIMEOUT, run(words, &notice.body)).await;
            outcome.unwrap_or_else(|_| Err(format!("did not exit within {} s", DELIVERY_TIMEOUT.as_secs())))
        }
    }
}

/// Computes a Standard Webhooks signature.
fn sign(secret: &str, id: &str, time: &str, body: &[u8]) -> Result<String, String> {
    let secret = secret.trim();
    let key = match secret.strip_prefix("whsec_") {
        Some(encoded) => {
            STANDARD.decode(encoded).map_err(|error| format!("the secret is not valid base64: {error}"))?
        }
        None => secret.as_bytes().to_vec(),
    };
    let mut signed = format!("{id}.{time}.").into_bytes();
    signed.extend_from_slice(body);
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), &signed);
    Ok(format!("v1,{}", STANDARD.encode(tag)))
}

/// Runs a command with a notification on its standard input. Exit code 0 means that it was delivered.
async fn run(words: &[String], body: &[u8]) -> Result<(), String> {
    let (program, arguments) = words.split_first().ok_or("the command is empty")?;
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn().map_err(|error| format!("cannot be started: {error}"))?;
    if let Some(mut stdin) = child.stdin.take() {
        // A command that does not read its input may still have done its work.
        let _unread = stdin.write_all(body).await;
    }
    let output = child.wait_with_output().await.map_err(|error| error.to_string())?;
    if output.status.success() {
        return Ok(());
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    Err(format!("failed with {}: {}", output.status, stderr.trim().lines().next_back().unwrap_or_default()))
}

/// How long a receiver may take.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;

    /// The example from the scheme's documentation.
    #[test]
    fn signatures_are_those_that_others_check() {
        let secret = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw\n";
        let signature = sign(secret, "msg_p5jXN8AQM9LWM0D4loKWxJek", "1614265330", b"{\"test\": 2432232314}");
        assert_eq!(signature.as_deref(), Ok("v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="));
        assert!(sign("whsec_?", "a", "1", b"").is_err());
    }

    #[tokio::test]
    async fn a_command_that_fails_is_a_failed_delivery() {
        let notice = Notice { body: "{}".into(), ..Notice::default() };
        let shell = |script: &str| NotificationTarget::Command(vec!["sh".into(), "-c".into(), script.into()]);
        let deliver_to = async |script| deliver(&shell(script), &notice, Timestamp::ZERO).await;
        assert_eq!(deliver_to("test \"$(cat)\" = {}").await, Ok(()));
        assert_eq!(deliver_to("echo no >&2; exit 3").await, Err("failed with exit status: 3: no".to_owned()));
        let nothing =
            deliver(&NotificationTarget::Command(vec!["/no/such/program".into()]), &notice, Timestamp::ZERO).await;
        assert!(nothing.is_err_and(|problem| problem.starts_with("cannot be started: ")));
    }
}
