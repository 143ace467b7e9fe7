//! The parts of the API description that apply to all operations.

use crate::endpoint::ApiRefusal;
use serde_json::{Value, json};

pub(super) const FAULT: ApiRefusal = ApiRefusal(
    500,
    "Fault",
    "Internal error. The log of the node has the cause under the id of the request. The code is UNKNOWN.",
);
pub(super) const TOO_MANY_REQUESTS: ApiRefusal = ApiRefusal(
    429,
    "TooManyRequests",
    "The limit of concurrent requests is reached (limits.requests, or limits.reports for reports about repositories, \
     images and possible losses). The code is TOOMANYREQUESTS.",
);
pub(super) const NOT_NOW: ApiRefusal = ApiRefusal(
    503,
    "NotNow",
    "The cluster did not confirm the state or the change in time, or the node is stopping. The code is UNAVAILABLE.",
);
pub(super) const FORBIDDEN: ApiRefusal = ApiRefusal(
    403,
    "Forbidden",
    "The client lacks the role that the message names. For reports about the cluster and its images: only in the \
     mode `enforce`. The code is DENIED.",
);
pub(super) const NEEDS_SIGN_IN: ApiRefusal = ApiRefusal(
    401,
    "NeedsSignIn",
    "The request requires credentials, or they are wrong or have ended. For reports about the cluster and its \
     images: only in the mode `enforce`. The code is UNAUTHORIZED.",
);
pub(super) const NEEDS_ADMIN_TOKEN: ApiRefusal = ApiRefusal(
    401,
    "NeedsAdminToken",
    "A method other than GET and HEAD, without the admin token of this node. The code is UNAUTHORIZED.",
);
pub(super) const TOO_SLOW: ApiRefusal =
    ApiRefusal(408, "TooSlow", "The client sent no data for uploads.idle_timeout_ms. The code is REQUEST_INVALID.");
pub(super) const TOO_LONG: ApiRefusal =
    ApiRefusal(413, "TooLong", "The request body is too long. The code is REQUEST_INVALID.");
pub(super) const NO_SUCH_PATH: ApiRefusal =
    ApiRefusal(404, "NoSuchPath", "Unknown path, with any method. The code is UNSUPPORTED.");

pub(super) fn root() -> Value {
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Portolan admin API",
            "summary": "Inspect and manage a Portolan cluster.",
            "description":
                "Every node answers for the whole cluster. Data about the node that receives the request is current; \
                 data about the other nodes comes from their last pings and is one or two seconds old. In the modes \
                 `open` and `rehearse`, GET and HEAD need no credentials, except those of users, robots, groups, \
                 roles, identity providers, the audit log and backups. Every other request needs the admin token of \
                 the node that receives it, or the credentials of a user or robot with the necessary role: without \
                 them the response is 401; with them it is 405 if the path does not support the method. In the mode \
                 `enforce`, reports need a role, too. A path that is not described here returns 404. Errors have the \
                 format of the OCI distribution specification. The X-Request-Id header of every response contains the \
                 id of the request.",
            "version": "1",
            "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
        },
        "servers": [{"url": "/", "description": "The public port of any node."}],
        "components": {
            "securitySchemes": {
                "adminToken": {
                    "type": "http",
                    "scheme": "bearer",
                    "description":
                        "The content of the file admin.token in the data folder of the node. Instead of it, every \
                         request may have the credentials of a user or robot with the necessary role.",
                },
                "login": {
                    "type": "http",
                    "scheme": "basic",
                    "description":
                        "Name of a user or robot with its password or one of its secrets. An access token of the \
                         user or robot as bearer token has the same effect.",
                },
            },
            "parameters": {
                "RequestId": {
                    "name": "X-Request-Id",
                    "in": "header",
                    "description":
                        "Id of the request in the log and in the response: at most 128 printable characters without \
                         spaces. The node ignores an invalid id and generates one.",
                    "schema": {"type": "string"},
                    "example": "deploy-4711",
                },
            },
            "headers": header_schemas(),
        },
    })
}

fn header_schemas() -> Value {
    json!({
        "X-Request-Id": {
            "description":
                "Id of the request, as in the log of the node. It is the id from the request, if that one was valid.",
            "required": true,
            "schema": {"type": "string", "minLength": 1, "maxLength": 128},
        },
        "Retry-After": {
            "description": "Seconds to wait before a retry.",
            "required": true,
            "schema": {"type": "string", "pattern": "^[0-9]+$"},
        },
        "Link": {"description": "Link to the next page, if there is one.", "schema": {"type": "string"}},
        "Warning": {
            "description": "Present if no leader confirmed the response, which may then be out of date.",
            "schema": {"type": "string"},
        },
        "Age": {
            "description": "Maximum age of the response in seconds, if there is a Warning header.",
            "schema": {"type": "string", "pattern": "^[0-9]+$"},
        },
        "ETag": {
            "description":
                "Identifies the settings that a PUT replaces, and nothing else in the response. To replace them only \
                 if they have not changed, send it as If-Match.",
            "required": true,
            "schema": {"type": "string", "pattern": "^\"(sha256:[a-f0-9]{64}|[0-9]+)\"$"},
        },
        "OptionalETag": {
            "description":
                "Present if the response has the settings that one PUT replaces. To replace them only if they have \
                 not changed, send it as If-Match.",
            "schema": {"type": "string", "pattern": "^\"(sha256:[a-f0-9]{64}|[0-9]+)\"$"},
        },
        "Allow": {
            "description": "Methods that this path supports.",
            "required": true,
            "schema": {"type": "string", "const": "GET, HEAD"},
        },
        "WWW-Authenticate": {
            "description": "The request requires credentials, in the mode `open` also the admin token.",
            "required": true,
            "schema": {
                "type": "string",
                "enum": ["Bearer realm=\"portolan\"", "Bearer realm=\"portolan admin\""],
            },
        },
    })
}
