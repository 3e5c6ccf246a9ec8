//! The ACL users of a running source. No snapshot holds them, and copying them unasked could open a closed
//! target. So an import names those that the target lacks.

use super::Outcome;
use super::address::Address;
use super::link::{Link, LinkError};
use super::target::NAMED_MAX;
use anyhow::Result;
use commands::acl::DEFAULT_USER;
use protocol::Value;

const ADVICE: &str = "create them with the rules in the source's ACL LIST, or pass --no-users";

/// What the source has said of its users.
pub(super) struct Users {
    /// Without the default user; the error if they cannot be listed.
    names: Result<Vec<Vec<u8>>, String>,
    /// The one that the import runs as. It often exists only for that, so the target may lack it.
    own: Option<Vec<u8>>,
}

impl Users {
    pub(super) fn of(source: &Address) -> Result<Users> {
        Ok(Users { names: list(source)?, own: source.user.clone().map(String::into_bytes) })
    }

    /// What to tell the user about those that the target lacks now. The text is empty if there is nothing.
    pub(super) fn compare_with(&self, target: &Address) -> Result<Outcome> {
        let unknown = |error: &str| Outcome {
            text: format!("users are not imported, and could not be compared: {error}\n"),
            is_complete: true,
        };
        let mut missing = match &self.names {
            Ok(names) => names.clone(),
            Err(error) => return Ok(unknown(error)),
        };
        if !missing.is_empty() {
            match list(target)? {
                Ok(present) => missing.retain(|name| !present.contains(name)),
                Err(error) => return Ok(unknown(&error)),
            }
        }
        let shown: Vec<_> =
            missing.iter().take(NAMED_MAX).map(|name| name.escape_ascii().to_string()).collect();
        let text = match missing.len() {
            0 => String::new(),
            count => format!(
                "users are not imported, and {target} lacks {count}: {}; {ADVICE}\n",
                shown.join(", ")
            ),
        };
        Ok(Outcome { text, is_complete: missing.iter().all(|name| Some(name) == self.own.as_ref()) })
    }
}

/// The users of a server but the default one, or its refusal to list them.
fn list(server: &Address) -> Result<Result<Vec<Vec<u8>>, String>> {
    match Link::connect(server)?.ask(&["ACL", "USERS"]) {
        Ok(Value::Array(names)) => {
            let names = names.iter().filter_map(Value::as_bytes).filter(|name| *name != DEFAULT_USER);
            Ok(Ok(names.map(<[u8]>::to_vec).collect()))
        }
        Ok(_) => Ok(Err(format!("{server} does not answer ACL USERS as Redis does"))),
        Err(error @ LinkError::Rejected { .. }) => Ok(Err(error.to_string())),
        Err(error) => Err(error.into()),
    }
}
