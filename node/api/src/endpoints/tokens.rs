//! `/api/v1/tokens`: join tokens for new nodes.

use super::shared::NO_SUCH_NODE;
use crate::endpoint::ParameterKind::Matching;
use crate::endpoint::{AdminEndpoint, AdminRight, AdminRoute, AnyEndpoint, ApiParameter, ApiRefusal};
use http::Method;
use portolan_registry::{CreatedToken, TokenReport, TokenRequest, TokensReport};

pub(super) const ENDPOINTS: &[&dyn AnyEndpoint] = &[&LIST_TOKENS, &CREATE_TOKEN, &READ_TOKEN, &REMOVE_TOKEN];

pub const LIST_TOKENS: AdminEndpoint<TokensReport> =
    AdminRoute::new(&Method::GET, "tokens", "listTokens", AdminRight::OBSERVERS)
        .summary("Get the join tokens that have not ended, without their secrets.")
        .returns(&[(200, "The tokens as this node knows them.")])
        .handled_by(|call, (), ()| Box::pin(async move { Ok(call.registry.tokens.list()?) }));

pub const CREATE_TOKEN: AdminEndpoint<CreatedToken, TokenRequest> =
    AdminRoute::new(&Method::POST, "tokens", "createToken", AdminRight::ADMINS)
        .summary("Create a join token, which admits new nodes. Only this response contains its secret.")
        .accepts("TokenWanted")
        .returns(&[(200, "The token is committed. Run `portolan cluster join` with it on the new machine.")])
        .refuses(&[BAD_TOKEN, NO_SUCH_NODE, NO_NEW_TOKEN])
        .secret()
        .handled_by(|call, (), wanted| {
            Box::pin(async move { Ok(call.registry.tokens.create(&wanted, &call.by()).await?) })
        });

pub const READ_TOKEN: AdminEndpoint<TokenReport> =
    AdminRoute::new(&Method::GET, "tokens/{id}", "readToken", AdminRight::OBSERVERS)
        .summary("Get one join token, without its secret.")
        .takes(&[TOKEN])
        .returns(&[(200, "The token as this node knows it.")])
        .refuses(&[NO_SUCH_TOKEN])
        .handled_by(|call, (), ()| Box::pin(async move { Ok(call.registry.tokens.show(&call.name)?) }));

pub const REMOVE_TOKEN: AdminEndpoint<TokenReport> =
    AdminRoute::new(&Method::DELETE, "tokens/{id}", "removeToken", AdminRight::ADMINS)
        .summary("Remove a join token. The nodes that it has admitted stay.")
        .takes(&[TOKEN])
        .returns(&[(200, "The token is removed. The response has its last state.")])
        .refuses(&[NO_SUCH_TOKEN])
        .handled_by(|call, (), ()| {
            Box::pin(async move { Ok(call.registry.tokens.remove(&call.name, &call.by()).await?) })
        });

const TOKEN: ApiParameter = ApiParameter::new(
    "id",
    Matching("^[0-9a-hjkmnp-tv-z]{8}$"),
    "Id of a join token, with which its text begins after `ptl1.`.",
)
.in_path()
.example("8ckg2t4n");

const BAD_TOKEN: ApiRefusal =
    ApiRefusal(400, "BadToken", "A value is malformed, or the request body ended early. The code is REQUEST_INVALID.");
const NO_NEW_TOKEN: ApiRefusal = ApiRefusal(
    409,
    "NoNewToken",
    "The token would admit several nodes without any restriction, or the node to replace still answers, or there are \
     too many tokens, or the certificates of the cluster were made by hand, or its upgrade is not finished. The \
     message has the reason and the remedy. The code is TOKEN_UNFIT or NODE_UNFIT.",
);
const NO_SUCH_TOKEN: ApiRefusal =
    ApiRefusal(404, "NoSuchToken", "The join token does not exist or has ended. The code is TOKEN_UNFIT.");
