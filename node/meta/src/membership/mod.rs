//! The members of the cluster.
//!
//! The rows say who belongs to the cluster and what an operator has requested for each node ([`members`],
//! [`voter_settings`]). Raft's membership follows them, and so does placement: a member that drains or leaves is not a
//! target. Nodes join with tokens ([`tokens()`], [`check_admission`]).

mod admission;
mod forget;
mod query;
mod tokens;

pub use admission::{AdmissionCheck, check_admission, follow_up_of_admissions};
pub use admission::{is_overdue, is_silent, replaced_name};
pub use forget::{ForgettableCopies, forgettable_copies};
pub use forget::{check_forgettable, may_forget};
pub use query::remains;
pub use query::{
    admissible_members, copies_left, has_remains, is_list_position, maintenance, member, members, removed_node,
    removed_nodes, unwritable_nodes, voter_settings,
};
pub use tokens::{key_owner, node_key, node_keys, replacements, token, tokens};
