//! What commands about deletion leave for a later call.

/// The rest of a command about deletion. The exit code tells scripts that there is one.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnfinishedDeletion {
    /// The garbage collection has not removed everything in time.
    #[error("not everything is removed yet; `portolan gc status` shows what waits")]
    Collection,
    /// A node may still have bytes of a purged image.
    #[error("a node may still have a part of the image; run the command again")]
    Purge,
    /// Only sites may have the digest of a purge.
    #[error(
        "the sites will remove this digest, but this cluster cannot check it for a typo; if other images of the sites \
         share the layer with the secret, also purge REPOSITORY@DIGEST-OF-THE-LAYER"
    )]
    UncheckedDigest,
    /// Some images were not restored.
    #[error("images that were not restored: {0}")]
    Restore(usize),
    /// Some images on the command line are not held, or none of those on standard input.
    #[error("images that are not held: {0}")]
    Hold(usize),
    /// The client lacks the role to hold some images of this registry.
    #[error("images of this registry that are not held, because you lack a role: {0}; get the role, and try again")]
    HoldDenied(usize),
    /// Other repositories have copies of a purged image.
    #[error("other repositories still have the image, perhaps in their trash; purge each remaining copy too")]
    PurgedCopies,
    /// Other repositories have copies of a quarantined image.
    #[error(
        "clients can still pull the image from other repositories; quarantine it everywhere with `--prefix /`, or name \
         this repository with --prefix to leave the other ones"
    )]
    QuarantinedCopies,
    /// Standard input has no names. The program that should write them may have failed.
    #[error("standard input has no names of images, so none is held")]
    NoImages,
}
