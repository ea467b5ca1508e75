//! The text of a refusal, with the command that ends it.
//!
//! These refusals also appear where no hint does: in logs, in S3 errors, and in the lines of a
//! transfer. The advice for all others is in the client's layer `operator`.

use dfs_core::advice;
use dfs_core::model::FeedRefusal;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::advice::Advice;
use dfs_core::types::shell_command::ShellCommand;
use dfs_core::wire::metadata::{BucketRefusal, JoinRefusal, NotificationRefusal, SignOnRefusal};

/// Returns the refusal's message, followed by the command that ends it, if it needs one.
#[must_use]
pub fn explain_refusal(refusal: &Refusal) -> Advice {
    let step = match refusal {
        Refusal::RecoveryNeeded => advice!("run {}", "meta recover"),
        Refusal::NodeRemoved => advice!("to bring a storage node back, run {}", "nodes activate"),
        Refusal::LevelTooLow { .. } => advice!("see {}", "upgrade status"),
        Refusal::KeyNotAdmitted { key } => advice!(
            "an administrator can run {}",
            ShellCommand::dfs("certs admit").operand(key.to_string())
        ),
        Refusal::OwnKeyOnHost => {
            advice!("use another administrator, which you can create with {}", "certs admin")
        }
        Refusal::Bucket(BucketRefusal::LockNotAllowed { .. }) => {
            advice!("an admin can change that with {}", "users set --object-lock")
        }
        Refusal::Bucket(BucketRefusal::NotAccepted(bucket)) => advice!(
            "to write there anyway, run {}",
            ShellCommand::dfs("s3 bucket accept").operand(bucket.name.clone())
        ),
        Refusal::Bucket(BucketRefusal::TooManyAcceptances) => {
            advice!("an administrator can run {} for all others", "s3 bucket confirm")
        }
        Refusal::Join(JoinRefusal::IssuerLost) => advice!("run {}", "certs rotate"),
        Refusal::Join(JoinRefusal::IssuerInUse) => advice!("run {} to replace it", "certs rotate"),
        Refusal::Join(JoinRefusal::UnknownKey) => advice!(
            "a user needs a new invitation, and a machine needs {}",
            "certs renew --recovery-key FILE"
        ),
        Refusal::Join(JoinRefusal::NameInUse) => advice!(
            "change it in machine.toml, and run {} again",
            "certs renew --recovery-key FILE"
        ),
        Refusal::SignOn(SignOnRefusal::NameTaken { identity, .. }) => advice!(
            "an administrator can give you a user with {}",
            ShellCommand::dfs("sign-on bind USER")
                .option("--issuer", &identity.issuer)
                .option("--subject", &identity.subject)
        ),
        Refusal::Feed(FeedRefusal::NotWatched) => {
            advice!("somebody who may manage it can start that with {}", "watches add")
        }
        Refusal::Notification(NotificationRefusal::UnknownTarget(_)) => advice!(
            "{} shows your targets, and an administrator gives you one with {}",
            "notify list",
            "notify add --user"
        ),
        Refusal::Notification(NotificationRefusal::PlainHttp) => {
            advice!("use https://, or pass {}", "--allow-http")
        }
        _ => return refusal.to_string().into(),
    };
    advice!("{refusal}; {}", step)
}

#[cfg(test)]
mod tests {
    use super::*;
    use dfs_core::model::ExternalIdentity;

    #[test]
    fn a_refusal_quotes_the_subject_for_a_shell() {
        let identity = ExternalIdentity { issuer: "issuer".into(), subject: "$(id)".into() };
        let refusal = SignOnRefusal::NameTaken { user: "alice".into(), identity: identity.into() };

        let message = explain_refusal(&refusal.into()).to_string();
        assert!(message.ends_with("--issuer issuer --subject '$(id)'`"), "{message}");
    }
}
