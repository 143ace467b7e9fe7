//! Instructions for an operator whose node must not use its data folder any more.

use std::path::{Path, PathBuf};

/// A node that needs a new data folder. How it gets one depends on how it became a member.
#[derive(Clone, Debug)]
pub struct NodeRecovery {
    name: String,
    config: PathBuf,
    /// Whether the configuration lists the members. Otherwise nodes join with a token.
    is_listed: bool,
}

impl NodeRecovery {
    /// Describes the node with this name and configuration file. `is_listed` is whether the file lists the members.
    pub fn new(name: &str, config: &Path, is_listed: bool) -> Self {
        Self { name: name.to_owned(), config: config.to_owned(), is_listed }
    }

    /// Name of the node.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Instructions to add a new member on this machine.
    pub(crate) fn rejoin_steps(&self) -> String {
        if self.is_listed {
            return listed_steps(&self.name, &self.config);
        }
        let config = self.config.display();
        format!("move {config} and the data folder away, and join again with a token from `portolan cluster token`")
    }

    /// Instructions to replace the member by a new one on this machine.
    pub(crate) fn replacement_steps(&self) -> String {
        if self.is_listed {
            return listed_replacement_steps(&self.name, &self.config);
        }
        let Self { name, config, .. } = self;
        format!(
            "move {} and the data folder away, run `portolan cluster replace {name}` on another node, and then the \
             printed command on this machine",
            config.display()
        )
    }
}

/// Instructions to replace a listed member by a new one on the same machine.
pub(super) fn listed_replacement_steps(name: &str, config: &Path) -> String {
    format!("{}\nThen remove the old member: portolan cluster remove {name} --lost", listed_steps(name, config))
}

fn listed_steps(name: &str, config: &Path) -> String {
    format!(
        "append a member with a new name and a new peer address to cluster.members on every node, and start this node \
         as the new member with an empty data folder:\n  PORTOLAN_NODE_NAME={name}-2 PORTOLAN_NODE_DATA_DIR=FOLDER \
         PORTOLAN_PEER_LISTEN=ADDRESS:PORT portolan serve --config {}",
        config.display()
    )
}
