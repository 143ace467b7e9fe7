//! Use cases of the registry, without HTTP: pull, push, upload, list, delete.
//!
//! A use case reads the state through a view of the required freshness, transfers bytes through `replication` and
//! `store`, and changes the state with proposals. Status codes and headers belong to `api`, Raft to `consensus`, gRPC
//! to `peer`, files to `store`.
//!
//! [`Registry`] starts and stops the use cases, and has one field for each; `assembly` builds them. They are in the
//! crates of this folder, whose types this crate exports. A use case takes what it needs from those above it in this
//! list, never the whole [`Registry`]:
//!
//! - `base`: limits, errors, reads and proposals, the durability of images, and settings.
//! - `access`: identities, permissions, sign-in and the audit log.
//! - `deletion`: deletions, the trash, the garbage collection, retention and quotas.
//! - `content`: pulls, uploads, pushes and lists.
//! - `cluster`: members, status and recovery.
//! - `remote`: the client for other registries.
//! - `upstreams`: caches of other registries, and migrations.
//! - `downstreams`: pushes into other registries.
//! - `events`: the feed of events, and webhooks.
//! - `scanning`: vulnerability scans, their reports, and the search in them.
//! - `gates`: signatures, gates, promotion and quarantine.
//! - [`Repositories`], in this crate: the content of a repository, whether it is stored or behind an upstream.
//! - `catalog`, in this crate: search, folders of repositories, pages of tags, and the parts of an image.
//! - [`stats`], in this crate: pulls, pushes, bytes served, and stored sizes.

mod assembly;
mod catalog;
pub mod gates;
mod registry;
mod repositories;
pub mod scanning;
pub mod stats;

pub use catalog::{
    CatalogAnswer, ConfigReport, CopyState, CriticalRepo, DocumentReport, DocumentsReport, FolderSummary,
    FoldersReport, FoundTag, HighlightsReport, ImageCatalog, ImageDetails, LayerReport, PlatformReport, RecentPush,
    ReferrerReport, SearchReport, TagOrder, TagPosition, TagRegion, TagSummary, TagsQuery, TagsReport, UntaggedImage,
    UntaggedReport,
};
pub use portolan_meta::command::ManifestMatch;
pub use portolan_meta::downstream::{DownstreamName, InvalidDownstreamName};
pub use portolan_meta::id::PrincipalId;
pub use portolan_meta::policy::{BlobChecks, RepoPrefix};
pub use portolan_meta::row::{AccessMode, PrincipalKind, Role, UnknownRole};
pub use portolan_meta::source_network::SourceNetwork;
pub use portolan_meta::tag_pattern::TagPattern;
pub use portolan_registry_access::access::{
    AccessAdmin, AccessChanged, AccessControl, AccessReport, AccessSettings, AccessSetup, AuditDecision, AuditEvent,
    AuditFilter, AuditHeadReport, AuditHeadsReport, AuditPage, AuditTrail, AuditValues, BrowserSignIn, Caller,
    DecisionKind, DeviceAnswer, DeviceProgress, DeviceRequest, DeviceSignIn, DeviceTokenRequest, Explanation,
    ExternalGroup, FormerMember, GrantFilter, GrantReport, GrantRequest, GrantsChange, GrantsReport, IssuedToken,
    LdapSettings, Lifetime, OidcSettings, People, PrincipalChange, PrincipalReport, PrincipalRequest,
    PrincipalSettings, PrincipalsReport, ProviderError, ProviderKind, ProviderReport, ProviderSettings,
    ProviderSummary, ProvidersReport, Question, Readable, RepoAction, SearchSettings, SecretReport, SecretRequest,
    SecretSettings, SignedIn, WorkloadIdentity, audit_values_text,
};
pub use portolan_registry_base::config::RegistryConfig;
pub use portolan_registry_base::contents::ImageSearch;
pub use portolan_registry_base::credentials::{
    BucketConversionReport, DataKeysReport, EncryptedPlace, EncryptionReport, EncryptionRequest, NodeKeysReport,
    RotationTarget, SecretChange, SecretChanges,
};
pub use portolan_registry_base::error::{
    AccessChangeError, BodyError, CredentialError, DeletionError, DownstreamError, EventError, GateError,
    LeaderChangeError, MemberChangeError, MemberObjection, PendingBlob, PolicyError, RegistryError, ScanError,
    StorageChangeError, TokenRequestError, TrustChangeError, UpstreamError,
};
pub use portolan_registry_base::image::{ImageAnswer, ImageRef, ImageRegion, ImageReport, Images};
pub use portolan_registry_base::inventory;
pub use portolan_registry_base::layers::LowerLayers;
pub use portolan_registry_base::open_enum::OpenEnum;
pub use portolan_registry_base::remaining::RemainingCopies;
pub use portolan_registry_base::settings::{
    AckSetting, BandwidthSetting, BandwidthSettings, PrefixReport, ReplicatedSettings, RepoReport, RepoSettings,
    ReposAnswer, ReposReport, SettingsChange, SettingsOrigin, TagReadsSetting,
};
pub use portolan_registry_base::state::Staleness;
pub use portolan_registry_base::{config, error, protections};
pub use portolan_registry_cluster::admin::{
    ClusterAdmin, LeaderChange, LeaderChangeRequest, LeaderReport, UpgradeBlocker, UpgradeReport, UpgradeRequest,
};
pub use portolan_registry_cluster::configured_access::ConfiguredAccess;
pub use portolan_registry_cluster::members::{
    ChangeOptions, MemberAction, MemberChange, MemberReport, Members, MembersReport, VoterMode, VoterSettings,
    VotersReport,
};
pub use portolan_registry_cluster::node_maintenance::NodeMaintenance;
pub use portolan_registry_cluster::recovery::{
    BackupNote, BackupSource, BackupTargetsReport, DecisionAdmin, DecisionReport, DecisionsReport, DecisionsRequest,
    DrillAdmin, DrillReport, DrillRequest, NodeRestart, PastTagReport, PastTags, PastTagsReport, RecoveryReport,
    RecoveryServices, RecoveryStarted, RestartRequests, ScrubAdmin, ScrubReport, SilentVoterReport, SurvivorReport,
    repeat_order,
};
pub use portolan_registry_cluster::routing::{
    RegionRouting, RoutingAdmin, RoutingChange, RoutingReport, RoutingRequest,
};
pub use portolan_registry_cluster::status::{
    CertificateReport, ClusterHealth, ClusterReport, DamagedImage, HealthReport, HealthState, IssueReport, LagReport,
    LinkReport, LoadReport, NodeChecks, NodeReport, OperationKind, OperationReport, OrderReport, PullStatus,
    PushStatus, Readiness, RegionFailureReport, RegionLinkReport, RegionRpo, RpoReport, StatusReports, ToleranceReport,
    TrafficCounters, forbidden_prefixes, name_prefixes, warnings,
};
pub use portolan_registry_cluster::storage::{
    RegionStorage, StorageChange, StorageKind, StorageReport, StorageRequest, StorageState,
};
pub use portolan_registry_cluster::tokens::{CreatedToken, JoinTokens, TokenReport, TokenRequest, TokensReport};
pub use portolan_registry_cluster::trust::{
    AuthorityReport, AuthorityRequest, TrustAdmin, TrustBlocker, TrustReport, TrustStage, trust_blockers,
};
pub use portolan_registry_content::admission::WriteOrigin;
pub use portolan_registry_content::list::{Listing, Lists, Referrer, TagHistory, TagHistoryAnswer, TagMove};
pub use portolan_registry_content::pull::{BlobDownload, BlobStat, ManifestAnswer, Pulls};
pub use portolan_registry_content::push::{ManifestPush, PushCondition, PushResult, Pushes};
pub use portolan_registry_content::uploads::{
    ChunkHeaders, InvalidUploadId, UploadBody, UploadId, UploadProgress, Uploads,
};
pub use portolan_registry_deletion::delete::{DeleteResult, Deletions};
pub use portolan_registry_deletion::gc::{
    ActiveHold, BlobReferenceKind, BlobReferenceReport, BlobReferences, ExplainReport, ExplainSubject, FailedRestore,
    GarbageCollection, GcPauseReport, GcPauseRequest, GcReport, GcRunReport, HoldReport, HoldRequest, HoldsReport,
    ImageHolds, MissingPullReport, PendingFiles, PurgeReport, PurgeRequest, RestoreReport, RestoreRequest,
    RestoredImage, SharedBlob, TrashPull, TrashTarget, TrashedImage, UnfinishedPurge,
};
pub use portolan_registry_deletion::lifecycle::{
    ImportedRules, LifecycleAdmin, LifecycleChange, LifecycleOrigin, LifecyclePrefixes, LifecycleReport,
    LifecycleSettings, PullTimes, RepoUsage, RetentionReport, TagRetention, UsageReport, UsageReports, import_rules,
    parse_rule, rule_text,
};
pub use portolan_registry_downstreams::{
    DownstreamComparison, DownstreamFailure, DownstreamPass, DownstreamReport, DownstreamSettings, DownstreamState,
    Downstreams, DownstreamsReport, SelectedRepository,
};
pub use portolan_registry_events::{
    CloudEvent, EventId, EventService, EventType, EventsPage, FeedRequest, FeedStart, WebhookAttempt, WebhookLog,
    WebhookName, WebhookReport, WebhookSettings, WebhookState, WebhooksReport, parse_filter,
};
pub use portolan_registry_sites::{CompressedInventory, SiteReport, SiteState, SitesReport, SitesSubject};
pub use portolan_registry_upstreams::{
    DeselectedTags, ImportFailure, ImportReport, ImportRequest, Upstream, UpstreamReport, UpstreamSettings,
    UpstreamState, Upstreams, UpstreamsReport,
};
pub use registry::Registry;
pub use repositories::Repositories;
