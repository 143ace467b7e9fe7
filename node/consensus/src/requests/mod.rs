//! The writes and the linearizable reads of this node. Both find the leader, and continue at the next leader until
//! their deadline.
//!
//! - `propose`, `sequencer`: commit a command once, however often it is sent.
//! - `read_index`, `vote_survey`: one read barrier for all waiting reads.

pub(crate) mod propose;
pub(crate) mod read_index;
mod sequencer;
pub(crate) mod vote_survey;
