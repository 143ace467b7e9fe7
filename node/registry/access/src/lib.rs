//! The identity and the permissions of a client, sign-in, and the audit log. [`access`] lists the modules.
//!
//! Credentials and decisions that need no state belong to `auth`.

pub mod access;
