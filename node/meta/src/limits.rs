//! Limits of commands and applies. They are constants and not settings, because all nodes must apply the log alike: a
//! change of a limit changes the result of an apply.

/// Maximum number of rows that one apply writes.
pub const ROWS_PER_APPLY: usize = 4_096;

/// Maximum size of an encoded proposal, in bytes.
pub const LOG_ENTRY_BYTES: usize = 256 * 1024;

/// Maximum size of a manifest, in bytes.
pub const MANIFEST_BYTES: u64 = 4 * 1024 * 1024;

/// Maximum size of a manifest inside its `PutManifest`, in bytes. A larger one is sent ahead in parts. Together with
/// the other limits of a put, this keeps the entry below [`LOG_ENTRY_BYTES`].
pub const MANIFEST_INLINE_BYTES: usize = 32 * 1024;

/// Size of each part of a manifest but the last, in bytes. All nodes divide a manifest alike, so parts from several
/// proposers can be combined.
pub const MANIFEST_PART_BYTES: usize = 128 * 1024;

/// Maximum number of parts of a manifest.
pub const MANIFEST_PARTS: usize = 32;

/// Maximum number of children in one put, and in one group that is put ahead of it. Below level 2 also the maximum of a
/// manifest.
pub const MANIFEST_CHILDREN: usize = 1_024;

/// Maximum number of groups of children. This suffices for a manifest of [`MANIFEST_BYTES`] that contains only digests.
pub const MANIFEST_GROUPS: u16 = 64;

/// Maximum number of manifests that get the edge of an awaited blob in the apply that adds the blob. The leader
/// continues with the others.
pub const AWAITED_AT_ONCE: usize = 256;

/// Maximum number of manifests in one `RepairEdges`. Together they get at most [`MANIFEST_CHILDREN`] edges.
pub const REPAIRED_MANIFESTS: usize = 64;

/// Maximum size of a manifest's annotations, media type and artifact type together, in bytes.
pub const MANIFEST_FACT_BYTES: usize = 32 * 1024;

/// Maximum number of tags that one put points to its manifest.
pub const TAGS_PER_PUT: usize = 16;

/// Maximum number of manifests and blobs below a manifest that one apply reads to check the ack policy.
pub const ACK_CLOSURE: usize = 4_096;

/// Maximum number of digests in a refusal.
pub const REFUSAL_DIGESTS: usize = 1_024;

/// Number of moves in the history of a tag.
pub const TAG_HISTORY: u64 = 100;

/// How long the history of a tag stays after the deletion of the tag, in milliseconds: a year.
pub const TAG_HISTORY_MS: u64 = 365 * 24 * 60 * 60 * 1_000;

/// Maximum number of tags that one apply of a deletion removes. If there are more, the outcome is `MoreToDo`.
pub const TAGS_PER_DELETE: usize = 256;

/// Maximum number of copies in one `AddLocations`.
pub const LOCATIONS_PER_ADD: usize = 1_024;

/// Maximum number of nodes, and so of stores and of copies of a blob. Also the last position in a static member list,
/// from which a node gets its id. Nodes that join with a token get higher ids.
pub const NODES: usize = 1_024;

/// Maximum number of members in one `AdmitMembers`.
pub const MEMBERS_PER_ADMISSION: usize = 256;

/// Maximum number of join tokens.
pub const TOKENS: usize = 1_000;

/// How long a node may take to start after its admission with a join token, in milliseconds. Then the leader removes
/// it.
pub const ADMISSION_MS: u64 = 24 * 60 * 60 * 1_000;

/// How long a node in maintenance may take to become ready after its start, in milliseconds. Then its maintenance ends.
pub const READY_MS: u64 = 10 * 60 * 1_000;

/// Maximum number of copies in one `ForgetCopies`.
pub const COPIES_PER_FORGET: usize = 256;

/// Maximum number of dropped files, and of stored outcomes, whose rows one `RemoveMember` removes.
pub const ROWS_PER_REMOVAL: usize = 1_024;

/// Maximum number of remaining copies in the refusal of a `RemoveMember`.
pub const REMAINING_COPIES: usize = 16;

/// Maximum number of settled outcomes that one apply removes.
pub const DEDUPE_TRIM: u64 = 256;

/// Maximum distance between a node's new proposals and its oldest unsettled one. The node enforces it, because an apply
/// could refuse a proposal but not store the refusal, and a repetition could then have another outcome.
pub const DEDUPE_WINDOW: u64 = 1 << 20;

/// How long parts and groups of children wait for their manifest before they may be removed, in milliseconds.
pub const STAGED_MS: u64 = 60 * 60 * 1_000;

/// How long the blobs of an abandoned push stay pinned after its groups of children were removed, in milliseconds. A
/// client may have skipped the upload of a blob because the push protected it.
pub const ABANDONED_PIN_MS: u64 = 24 * 60 * 60 * 1_000;

/// Maximum number of abandoned manifests whose parts one `PutManifestPart` removes.
pub const STAGED_SWEEP: usize = 4;

/// Maximum number of prefixes with a policy.
pub const POLICIES: usize = 4_096;

/// [`POLICIES`] and [`LIFECYCLES`] below level 4.
pub const EARLY_PREFIXES: usize = 1_024;

/// Maximum number of regions in a policy.
pub const POLICY_REGIONS: usize = 64;

/// Maximum number of copies per region in a policy.
pub const POLICY_COPIES: u32 = 16;

/// Maximum staleness of bounded tag reads, in milliseconds.
pub const POLICY_BOUND_MS: u64 = 60 * 60 * 1_000;

/// Below level 5, the maximum number of repositories that count for the placement of a blob, or for the scan of an image.
pub const PLACEMENT_REPOS: usize = 1_024;

/// Maximum number of bandwidth limits.
pub const BANDWIDTH_LIMITS: usize = 256;

/// Default time for which deleted images and tags can be restored, in milliseconds.
pub const RESTORE_MS: u64 = 7 * 24 * 60 * 60 * 1_000;

/// Longest time in a retention rule, a hold or a restore window, in milliseconds: ten years.
pub const LIFECYCLE_MS: u64 = 10 * 365 * 24 * 60 * 60 * 1_000;

/// Maximum number of retention rules of a prefix.
pub const RETENTION_RULES: usize = 64;

/// Maximum number of prefixes with lifecycle settings.
pub const LIFECYCLES: usize = POLICIES;

/// Maximum length of a [`crate::tag_pattern::TagPattern`], in bytes.
pub const TAG_PATTERN_BYTES: usize = 1_024;

/// Maximum number of images in one `Expire`.
pub const IMAGES_PER_EXPIRE: usize = 128;

/// Maximum number of tags in one `Expire`.
pub const TAGS_PER_EXPIRE: usize = 256;

/// Maximum number of manifests and tags in one `Forget`, and of tags in one `ForgetHistories`.
pub const TRASH_PER_FORGET: usize = 256;

/// Maximum number of blobs in one `Collect`.
pub const BLOBS_PER_COLLECT: usize = 1_024;

/// Maximum number of images in one `Hold` or `Release`.
pub const HOLDS_PER_COMMAND: usize = 1_024;

/// Maximum number of holds on one image.
pub const HOLDS_PER_IMAGE: usize = 64;

/// Maximum number of manifests in one `RecordPulls`.
pub const PULLS_PER_RECORD: usize = 1_024;

/// Longest pause of the garbage collection, in milliseconds.
pub const GC_PAUSE_MS: u64 = 7 * 24 * 60 * 60 * 1_000;

/// Number of hours for which the state has the bytes that the garbage collection has freed: 30 days.
pub const FREED_HOURS: u64 = 30 * 24;

/// Maximum number of unfinished purges.
pub const PURGES: usize = 1_024;

/// Below level 5, the number of recorded purges. A further one replaces the oldest.
pub const EARLY_PURGES: usize = 64;

/// Maximum number of rows with the blobs of a recorded purge. Each row has at most [`BLOBS_PER_COLLECT`].
pub const PURGE_PARTS: u16 = 128;

/// How long an unfinished purge can be continued after its last request, in milliseconds: 30 days.
pub const PURGE_MS: u64 = 30 * 24 * 60 * 60 * 1_000;

/// Minimum time between two recorded pulls of a manifest, in milliseconds. Pulls within this time after a recorded one
/// write nothing. So the manifest counts as pulled until its end.
pub const PULL_INTERVAL_MS: u64 = 24 * 60 * 60 * 1_000;

/// Number of written rows after which an apply that removes images or blobs does not begin with another one. The
/// largest single step and the dedupe window still fit below [`ROWS_PER_APPLY`].
pub const ROWS_PER_DELETION: usize = 1_024;

/// Maximum number of manifests that one apply reads to check whether all that list a child are in the trash.
pub const PARENTS_PER_DELETION: usize = 4_096;

/// Maximum number of users, robots and groups.
pub const PRINCIPALS: usize = 100_000;

/// Maximum number of secrets of a user or robot.
pub const SECRETS: usize = 8;

/// Maximum number of networks of a secret.
pub const SECRET_NETWORKS: usize = 32;

/// Maximum number of identities of a robot at providers.
pub const WORKLOADS: usize = 8;

/// Maximum number of groups that a user belongs to.
pub const GROUPS_PER_USER: usize = 1_000;

/// Maximum number of grants.
pub const GRANTS: usize = 100_000;

/// Maximum number of grants of one user, robot or group.
pub const GRANTS_PER_PRINCIPAL: usize = 1_000;

/// Maximum number of identity providers.
pub const PROVIDERS: usize = 64;

/// Maximum size of an encoded [`crate::row::ProviderRow`], in bytes.
pub const PROVIDER_BYTES: usize = 128 * 1024;

/// Maximum number of keys of a node for the signatures of its tokens.
pub const TOKEN_KEYS: usize = 4;

/// Maximum number of secrets in one `RecordUses`.
pub const USES_PER_RECORD: usize = 256;

/// Maximum length of each name, label, claim and subject in the rows about access, in bytes.
pub const ACCESS_TEXT_BYTES: usize = 1_024;

/// How long a retired key for tokens stays valid, in milliseconds. This is longer than the life of any token.
pub const TOKEN_KEY_KEPT_MS: u64 = 31 * 24 * 60 * 60 * 1_000;

/// How long a user of a provider stays valid without a confirmation by the provider, in milliseconds.
pub const CONFIRMED_MS: u64 = 30 * 24 * 60 * 60 * 1_000;

/// Longest drill, in milliseconds: an hour.
pub const DRILL_MS: u64 = 60 * 60 * 1_000;

/// Time for which the state remembers a decision.
pub const DECISION_KEPT_MS: u64 = 730 * 24 * 60 * 60 * 1_000;

/// Number of undone decisions that one command dismisses.
pub const DECISIONS_PER_DISMISSAL: usize = 1_024;

/// Number of backup targets that the state remembers.
pub const BACKUP_TARGETS: usize = 32;

/// How long nothing is collected after the last member has returned from a recovery, in milliseconds: a day.
pub const RECOVERY_KEPT_MS: u64 = 24 * 60 * 60 * 1_000;

/// Maximum number of signers.
pub const SIGNERS: usize = 1_024;

/// Maximum number of gates.
pub const GATES: usize = 1_024;

/// Maximum number of quarantined digests, with those of platforms.
pub const QUARANTINED_DIGESTS: usize = 10_000;

/// Maximum number of quarantines that cover one digest.
pub const QUARANTINES_PER_DIGEST: usize = 16;

/// Maximum number of platforms that one quarantine covers.
pub const QUARANTINED_PLATFORMS: usize = 1_024;

/// Maximum number of tags in [`crate::command::Command::MoveTags`].
pub const TAGS_PER_RELEASE: usize = 64;

/// Maximum number of exceptions from gates, including ended ones.
pub const SCAN_EXCEPTIONS: usize = 10_000;

/// Maximum number of images or titles in one [`crate::scan::ScanCommand`].
pub const SCAN_BATCH: usize = 512;
