//! The rules of admission that concern users.

pub(crate) mod acl;
pub(crate) mod login;
