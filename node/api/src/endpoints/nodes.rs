//! `/api/v1/nodes` and `/api/v1/voters`: the members and the voters of the cluster, and changes of them.

use super::shared::{BAD_SETTINGS, DRY_RUN, IF_MATCH, NO_SUCH_NODE, NODE_KEPT, SETTINGS_CHANGED};
use crate::endpoint::ParameterKind::{Flag, Matching, Text};
use crate::endpoint::{
    AdminCall, AdminEndpoint, AdminRight, AdminRoute, AnyEndpoint, ApiParameter, ApiRefusal, TaggedReply,
};
use crate::errors::ApiError;
use crate::protocol::headers;
use http::Method;
use portolan_registry::{
    ChangeOptions, MemberAction, MemberChange, MemberReport, MembersReport, VoterSettings, VotersReport,
};

pub(super) const ENDPOINTS: &[&dyn AnyEndpoint] = &[
    &READ_NODES,
    &READ_NODE,
    &DRAIN_NODE,
    &UNDRAIN_NODE,
    &REMOVE_NODE,
    &PROMOTE_NODE,
    &DEMOTE_NODE,
    &RESET_VOTE,
    &READ_VOTERS,
    &SET_VOTERS,
];

pub const READ_NODES: AdminEndpoint<MembersReport> =
    AdminRoute::new(&Method::GET, "nodes", "readNodes", AdminRight::OBSERVERS)
        .summary("List the members, what operators have requested for them, and the voters.")
        .returns(&[(200, "The members as this node knows them.")])
        .other_methods(AdminRight::OPERATORS)
        .handled_by(|call, (), ()| Box::pin(async move { Ok(call.registry.members.list()?) }));

pub const READ_NODE: AdminEndpoint<MemberReport> =
    AdminRoute::new(&Method::GET, "nodes/{name}", "readNode", AdminRight::OBSERVERS)
        .summary("Get one member.")
        .takes(&[NODE])
        .returns(&[(200, "The member as this node knows it.")])
        .refuses(&[NO_SUCH_NODE])
        .other_methods(AdminRight::OPERATORS)
        .handled_by(|call, (), ()| Box::pin(async move { Ok(call.registry.members.show(&call.name)?) }));

pub const DRAIN_NODE: AdminEndpoint<MemberChange> =
    AdminRoute::new(&Method::POST, "nodes/{name}/drain", "drainNode", AdminRight::OPERATORS)
        .summary(
            "Drain a node: other nodes take over its copies and its vote. It continues to serve, and stays until it \
             is removed. Any node accepts the request; repeating it is safe.",
        )
        .takes(&[NODE, DRY_RUN, LEAVING_NEXT])
        .returns(&[(
            200,
            "The change is committed, or the node was as requested already. The cluster follows it in the \
             background, also after a restart or a change of the leader.",
        )])
        .refuses(&[BAD_FLAG, NO_SUCH_NODE, NODE_KEPT])
        .handled_by(|call, (), ()| Box::pin(change(call, MemberAction::Drain)));

pub const UNDRAIN_NODE: AdminEndpoint<MemberChange> =
    AdminRoute::new(&Method::POST, "nodes/{name}/undrain", "undrainNode", AdminRight::OPERATORS)
        .summary(
            "Cancel a drain or a removal. The node becomes a full member again. Any node accepts the request; \
             repeating it is safe.",
        )
        .takes(&[NODE, DRY_RUN])
        .returns(&[(
            200,
            "The change is committed, or the node was as requested already. The cluster follows it in the \
             background, also after a restart or a change of the leader.",
        )])
        .refuses(&[BAD_FLAG, NO_SUCH_NODE, NODE_KEPT])
        .handled_by(|call, (), ()| Box::pin(change(call, MemberAction::Undrain)));

pub const REMOVE_NODE: AdminEndpoint<MemberChange> =
    AdminRoute::new(&Method::POST, "nodes/{name}/remove", "removeNode", AdminRight::OPERATORS)
        .summary(
            "Drain a node, then remove it from the cluster. Its name is free again afterwards, its id is not. Any \
             node accepts the request; repeating it is safe.",
        )
        .takes(&[NODE, DRY_RUN, LEAVING_NEXT, LOST, COMPROMISED])
        .returns(&[(
            200,
            "The change is committed, or the node was as requested already. The cluster follows it in the \
             background, also after a restart or a change of the leader.",
        )])
        .refuses(&[BAD_FLAG, NO_SUCH_NODE, NODE_KEPT])
        .handled_by(|call, (), ()| Box::pin(change(call, MemberAction::Remove)));

pub const PROMOTE_NODE: AdminEndpoint<MemberChange> =
    AdminRoute::new(&Method::POST, "nodes/{name}/promote", "promoteNode", AdminRight::OPERATORS)
        .summary("Give a node a vote before others. Any node accepts the request; repeating it is safe.")
        .takes(&[NODE, DRY_RUN])
        .returns(&[(
            200,
            "The change is committed, or the node was as requested already. The cluster follows it in the \
             background, also after a restart or a change of the leader.",
        )])
        .refuses(&[BAD_FLAG, NO_SUCH_NODE, NODE_KEPT])
        .handled_by(|call, (), ()| Box::pin(change(call, MemberAction::Promote)));

pub const DEMOTE_NODE: AdminEndpoint<MemberChange> =
    AdminRoute::new(&Method::POST, "nodes/{name}/demote", "demoteNode", AdminRight::OPERATORS)
        .summary(
            "Take the vote from a node as soon as another member can take it over. Any node accepts the request; \
             repeating it is safe.",
        )
        .takes(&[NODE, DRY_RUN])
        .returns(&[(
            200,
            "The change is committed, or the node was as requested already. The cluster follows it in the \
             background, also after a restart or a change of the leader.",
        )])
        .refuses(&[BAD_FLAG, NO_SUCH_NODE, NODE_KEPT])
        .handled_by(|call, (), ()| Box::pin(change(call, MemberAction::Demote)));

pub const RESET_VOTE: AdminEndpoint<MemberChange> =
    AdminRoute::new(&Method::POST, "nodes/{name}/reset-vote", "resetVote", AdminRight::OPERATORS)
        .summary(
            "Cancel a promotion or demotion. The cluster decides again whether the node votes. Any node accepts the \
             request; repeating it is safe.",
        )
        .takes(&[NODE, DRY_RUN])
        .returns(&[(
            200,
            "The change is committed, or the node was as requested already. The cluster follows it in the \
             background, also after a restart or a change of the leader.",
        )])
        .refuses(&[BAD_FLAG, NO_SUCH_NODE, NODE_KEPT])
        .handled_by(|call, (), ()| Box::pin(change(call, MemberAction::ResetVote)));

pub const READ_VOTERS: AdminEndpoint<TaggedReply<VotersReport>> =
    AdminRoute::new(&Method::GET, "voters", "readVoters", AdminRight::OBSERVERS)
        .summary("Get the voters, their next change, and the settings for their selection.")
        .returns(&[(200, "The voters as this node knows them. The leader decides about the next change.")])
        .handled_by(|call, (), ()| Box::pin(async move { Ok(tagged(call.registry.members.voters()?)) }));

pub const SET_VOTERS: AdminEndpoint<TaggedReply<VotersReport>, VoterSettings> =
    AdminRoute::new(&Method::PUT, "voters", "setVoters", AdminRight::OPERATORS)
        .summary("Replace the settings for the selection of the voters.")
        .takes(&[DRY_RUN, IF_MATCH])
        .accepts("VotersWanted")
        .returns(&[(200, "The settings are committed. The response has the next voters.")])
        .refuses(&[BAD_SETTINGS, VOTERS_KEPT, SETTINGS_CHANGED])
        .handled_by(|call, (), wanted| {
            Box::pin(async move {
                let (dry_run, only_if) = (call.is_dry_run()?, headers::settings_condition(&call.parts.headers));
                Ok(tagged(call.registry.members.set_voters(&wanted, only_if.as_deref(), &call.by(), dry_run).await?))
            })
        });

const NODE: ApiParameter =
    ApiParameter::new("name", Matching("^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$"), "Name of a member.")
        .in_path()
        .example("us-east-2");
const LEAVING_NEXT: ApiParameter = ApiParameter::new(
    "with",
    Text,
    "Names of members that the client drains or removes next, separated by commas, such as the other nodes of a \
     region. The change is refused if the cluster needs one of them.",
)
.example("us-east-2,us-east-3");
const LOST: ApiParameter = ApiParameter::new(
    "lost",
    Flag,
    "true: the node is down and will not return. Its copies are written off, and the response lists the images that \
     are lost with it.",
);
const COMPROMISED: ApiParameter = ApiParameter::new(
    "compromised",
    Flag,
    "true: the machine of the node is not trusted any more. If it may have the key of the cluster's CA, the cluster \
     gets a new CA as soon as the node has left.",
);

const BAD_FLAG: ApiRefusal =
    ApiRefusal(400, "BadFlag", "A query parameter is neither true nor false. The code is REQUEST_INVALID.");
const VOTERS_KEPT: ApiRefusal = ApiRefusal(
    409,
    "VotersKept",
    "A preferred region is unknown, or the upgrade of the cluster is not finished. The code is POLICY_INVALID or \
     NODE_UNFIT.",
);

/// Responds once the change is committed. The cluster then follows it. Each operation takes only some parameters.
async fn change(call: AdminCall, action: MemberAction) -> Result<MemberChange, ApiError> {
    let (dry_run, is_lost, compromised) = (call.is_dry_run()?, call.flag("lost")?, call.flag("compromised")?);
    let others = call.query.get("with").unwrap_or_default();
    let together_with = others.split(',').filter(|name| !name.is_empty()).map(str::to_owned).collect();
    let options = ChangeOptions { dry_run, together_with, compromised };
    let action = if is_lost { MemberAction::WriteOff } else { action };
    Ok(call.registry.members.change(&call.name, action, &call.by(), options).await?)
}

/// The `ETag` identifies only the settings, because the cluster also changes the voters without a request.
fn tagged(report: VotersReport) -> TaggedReply<VotersReport> {
    TaggedReply(report.settings_digest(), report)
}
