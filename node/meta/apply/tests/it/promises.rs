//! What must hold in every state of the world.

use crate::metadata::{FileSet, ImageStatus, Metadata, Safeguards};
use crate::world::{LEADER, World};

/// What users and operators may rely on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Promise {
    /// A blob with an edge or a pin exists.
    ReferencedBlobs,
    /// Each recorded location has a file.
    RecordedFiles,
    /// After an upload or HEAD has found the blob, a client can push an image with it for a while.
    FoundBlobs,
    /// Images that were pushed or restored exist, with their blob and a copy of it.
    PushedImages,
    /// A deleted image has its blob until the end of its restore window.
    DeletedImages,
    /// When nothing is left to do, no blob and no file is left that nothing needs.
    NoGarbage,
}

impl Promise {
    pub(crate) const ALL: [Self; 6] = [
        Self::ReferencedBlobs,
        Self::RecordedFiles,
        Self::FoundBlobs,
        Self::PushedImages,
        Self::DeletedImages,
        Self::NoGarbage,
    ];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::ReferencedBlobs => "referenced blobs exist",
            Self::RecordedFiles => "recorded files exist",
            Self::FoundBlobs => "found blobs can be used",
            Self::PushedImages => "pushed images are complete",
            Self::DeletedImages => "deleted images can be restored",
            Self::NoGarbage => "no garbage remains",
        }
    }

    pub(crate) fn is_kept<M: Metadata>(self, safeguards: Safeguards, world: &World<M>) -> bool {
        let (state, now) = (&world.nodes[LEADER].state, world.now);
        let has_blob = state.generation().is_some();
        let has_copy = state.location(0).or(state.location(1)).is_some();
        let mut repos = [0, 1].into_iter();
        match self {
            Self::ReferencedBlobs => has_blob || !repos.any(|repo| state.refers(repo, now)),
            Self::RecordedFiles => world.nodes.iter().enumerate().all(|(node, disk)| {
                let recorded = state.location(node);
                recorded.is_none_or(|file| disk.files.has(file))
            }),
            Self::FoundBlobs => repos.all(|repo| {
                let is_promised = world.clients[repo].promised_until.is_some_and(|until| until >= now);
                !is_promised || has_blob && state.refers(repo, now)
            }),
            Self::PushedImages => repos.all(|repo| {
                let is_complete = state.image(repo, now) == ImageStatus::Active && has_blob && has_copy;
                !world.clients[repo].has_image || is_complete
            }),
            Self::DeletedImages => has_blob || !repos.any(|repo| state.image(repo, now) == ImageStatus::Restorable),
            Self::NoGarbage => !is_quiet(safeguards, world) || !has_garbage(world),
        }
    }
}

/// Whether only clients and the clock can still change anything.
fn is_quiet<M: Metadata>(safeguards: Safeguards, world: &World<M>) -> bool {
    let is_idle = world.nodes.iter().enumerate().all(|(node, own)| {
        let has_tasks = own.upload.is_some() || own.transfer.is_some();
        let unneeded = [own.state.reclaims(node), own.dropped, own.unrecorded(node)];
        !has_tasks && own.is_registered(node) && unneeded.into_iter().all(FileSet::is_empty)
    });
    is_idle
        && world.proposals.is_empty()
        && world.log.is_empty()
        && world.nodes[LEADER].state.due(safeguards, world.now).is_empty()
}

fn has_garbage<M: Metadata>(world: &World<M>) -> bool {
    let state = &world.nodes[LEADER].state;
    let is_needed = [0, 1].into_iter().any(|repo| state.refers(repo, world.now));
    let has_file = world.nodes.iter().enumerate().any(|(node, disk)| {
        let recorded = state.location(node);
        disk.files.iter().any(|file| recorded != Some(file))
    });
    state.generation().is_some() && !is_needed || has_file
}
