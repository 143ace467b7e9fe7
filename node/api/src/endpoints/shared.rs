//! Parameters and refusals of several nouns.

use crate::endpoint::ParameterKind::{Flag, Matching, NameMatching, NumberFrom, Text, TextUpTo};
use crate::endpoint::{ApiParameter, ApiRefusal};

pub(super) const PREFIX_PATTERN: &str =
    "^([a-z0-9]+((\\.|_|__|-+)[a-z0-9]+)*(/[a-z0-9]+((\\.|_|__|-+)[a-z0-9]+)*)*/?)?$";
pub(super) const REPO_PATTERN: &str = "^[a-z0-9]+((\\.|_|__|-+)[a-z0-9]+)*(/[a-z0-9]+((\\.|_|__|-+)[a-z0-9]+)*)*$";
pub(super) const ACCOUNT_PATTERN: &str = "^[A-Za-z0-9][A-Za-z0-9._@+-]{0,127}$";

pub(super) const DRY_RUN: ApiParameter =
    ApiParameter::new("dry_run", Flag, "true: only check the change. The response is the same, and nothing changes.");
pub(super) const CHECK_ONLY: ApiParameter = ApiParameter::new(
    "dry_run",
    Flag,
    "true: only check the change, without a connection to another server. The response has the present settings.",
);
pub(super) const IF_MATCH: ApiParameter = ApiParameter::new(
    "If-Match",
    Text,
    "ETag of the response with which the client has read the settings. If another client has changed them since, the \
     response is 412. Without this header, the change has no condition.",
)
.in_header();
pub(super) const IF_REVISION: ApiParameter = ApiParameter::new(
    "If-Match",
    Text,
    "The `revision` that the client has read, in quotation marks; 0 if the entry must not exist. If another client has \
     changed the entry since, the response is 412. Without this header, the change has no condition.",
)
.in_header();
pub(super) const PREFIX: ApiParameter = ApiParameter::new(
    "prefix",
    NameMatching(PREFIX_PATTERN),
    "Prefix of repository names, in whole path components. The empty prefix covers all repositories.",
)
.required()
.example("team/prod");
pub(super) const IMAGE: ApiParameter = ApiParameter::new(
    "image",
    NameMatching(
        "^(([A-Za-z0-9.-]+|\\[[0-9A-Fa-f:]+\\]):[0-9]{1,5}/)?[a-z0-9]+((\\.|_|__|-+)[a-z0-9]+)*\
         (/[a-z0-9]+((\\.|_|__|-+)[a-z0-9]+)*)*(:[A-Za-z0-9_][A-Za-z0-9._-]{0,127})?\
         (@(sha256:[a-f0-9]{64}|sha512:[a-f0-9]{128}))?$",
    ),
    "repository:tag or repository@digest. The default tag is latest. If both a tag and a digest are given, the \
     digest applies. A registry address before the repository is ignored if it has a port.",
)
.required()
.example("team/app:v1");
pub(super) const WAIT_TIMEOUT: ApiParameter = ApiParameter::new(
    "timeout",
    Matching(
        "^0*(([0-9]{1,6}|[12][0-9]{6}|3[0-5][0-9]{5}|3600000)ms|([0-9]{1,3}|[12][0-9]{3}|3[0-5][0-9]{2}|3600)s|\
         ([0-5]?[0-9]|60)m|[01]h)$",
    ),
    "Time to wait, such as 500ms, 60s or 10m, at most 1h. Default: 60s.",
)
.example("60s");
pub(super) const AFTER: ApiParameter =
    ApiParameter::new("after", Text, "Return the entries after those of a page. Its field `next` has the value.");
pub(super) const PREFIX_BELOW: ApiParameter =
    ApiParameter::new("prefix", TextUpTo(255), "Prefix of repository names. Default: all repositories.")
        .example("team");
pub(super) const REPORTING_NODE: ApiParameter =
    ApiParameter::new("node", Text, "Name of a member. Default: the node that responds.");
pub(super) const ENTRIES: ApiParameter = ApiParameter::new(
    "n",
    NumberFrom(0),
    "Maximum number of entries in the page. The upper bound is limits.page_entries.",
);

pub(super) const BAD_SETTINGS: ApiRefusal = ApiRefusal(
    400,
    "BadSettings",
    "The prefix or the settings are malformed, the request body ended early, or the list has too many limits. The \
     code is NAME_INVALID, REQUEST_INVALID or POLICY_INVALID.",
);
pub(super) const NO_SUCH_NODE: ApiRefusal = ApiRefusal(
    404,
    "NoSuchNode",
    "Unknown node. The message and the detail list the known nodes, or the message says when the node was removed. \
     The code is NODE_UNFIT.",
);
pub(super) const NODE_KEPT: ApiRefusal = ApiRefusal(
    409,
    "NodeKept",
    "The change would lose something, or something is missing. `detail.reasons` lists all reasons with their \
     remedies. Nothing changed. The code is NODE_UNFIT.",
);
pub(super) const UPGRADE_FIRST: ApiRefusal =
    ApiRefusal(409, "UpgradeFirst", "The upgrade of the cluster is not finished. The code is NODE_UNFIT.");
pub(super) const SETTINGS_CHANGED: ApiRefusal = ApiRefusal(
    412,
    "SettingsChanged",
    "The settings are not those that If-Match names. Nothing changed. The code is PRECONDITION_FAILED.",
);
pub(super) const BAD_REQUEST: ApiRefusal = ApiRefusal(
    400,
    "BadRequest",
    "A query parameter is missing or malformed, or the image is too large for a report. The code is REQUEST_INVALID, \
     or that of the parameter: NAME_INVALID, TAG_INVALID, DIGEST_INVALID, PAGINATION_NUMBER_INVALID.",
);
pub(super) const NOT_HERE: ApiRefusal = ApiRefusal(
    409,
    "NotHere",
    "This cluster cannot apply these settings, or the maximum number of prefixes with settings is reached. The \
     message has the reason and the remedy. The code is POLICY_INVALID.",
);
pub(super) const NO_SUCH_IMAGE: ApiRefusal = ApiRefusal(
    404,
    "NoSuchImage",
    "The repository or the image does not exist. The code is NAME_UNKNOWN or MANIFEST_UNKNOWN.",
);
pub(super) const DELETION_KEPT: ApiRefusal = ApiRefusal(
    409,
    "DeletionKept",
    "The upgrade of the cluster is not finished, the garbage collection is paused, the restore window of the image \
     has ended, or some of its manifests were removed permanently. The message has the reason and the remedy. Nothing \
     changed. The code is UNSUPPORTED, MANIFEST_UNKNOWN or MANIFEST_BLOB_UNKNOWN.",
);
pub(super) const BAD_DELETION: ApiRefusal = ApiRefusal(
    400,
    "BadDeletion",
    "A value is missing or malformed, or the request body ended early. The code is REQUEST_INVALID, NAME_INVALID, \
     TAG_INVALID or DIGEST_INVALID.",
);
pub(super) const NOT_IN_TRASH: ApiRefusal = ApiRefusal(
    404,
    "NotInTrash",
    "The repository, the image or the blob does not exist, or the image is not in the trash. The code is \
     NAME_UNKNOWN, MANIFEST_UNKNOWN or BLOB_UNKNOWN.",
);
pub(super) const BAD_ACCESS: ApiRefusal = ApiRefusal(
    400,
    "BadAccess",
    "A value is malformed, or the request body ended early. The code is REQUEST_INVALID, NAME_INVALID or \
     PAGINATION_NUMBER_INVALID.",
);
pub(super) const ACCESS_KEPT: ApiRefusal = ApiRefusal(
    409,
    "AccessKept",
    "The state of the cluster does not permit the change: the name is taken, no admin who can sign in would remain, \
     a limit is reached, or the upgrade of the cluster is not finished. The message has the reason and the remedy. \
     Nothing changed. The code is ACCESS_UNFIT.",
);
pub(super) const NO_SUCH_PRINCIPAL: ApiRefusal = ApiRefusal(
    404,
    "NoSuchPrincipal",
    "The user, robot, group or identity provider does not exist. The code is ACCESS_UNFIT.",
);
