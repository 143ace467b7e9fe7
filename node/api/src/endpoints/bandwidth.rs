//! `/api/v1/bandwidth`: bandwidth limits between regions.

use super::shared::{BAD_SETTINGS, IF_MATCH, NOT_HERE, SETTINGS_CHANGED};
use crate::endpoint::{AdminEndpoint, AdminRight, AdminRoute, AnyEndpoint, TaggedReply};
use crate::protocol::headers::settings_condition;
use http::Method;
use portolan_registry::BandwidthSettings;

pub(super) const ENDPOINTS: &[&dyn AnyEndpoint] = &[&READ_BANDWIDTH, &SET_BANDWIDTH];

pub const READ_BANDWIDTH: AdminEndpoint<TaggedReply<BandwidthSettings>> =
    AdminRoute::new(&Method::GET, "bandwidth", "readBandwidth", AdminRight::OBSERVERS)
        .summary("Get the bandwidth limits between regions.")
        .returns(&[(
            200,
            "The limits, in the order of evaluation. The leader confirmed them, because a client needs all current \
             limits to change one.",
        )])
        .handled_by(|call, (), ()| {
            Box::pin(async move {
                let limits = call.registry.settings.bandwidth().await?;
                Ok(TaggedReply(limits.digest(), limits))
            })
        });

pub const SET_BANDWIDTH: AdminEndpoint<BandwidthSettings, BandwidthSettings> =
    AdminRoute::new(&Method::PUT, "bandwidth", "setBandwidth", AdminRight::OPERATORS)
        .summary("Replace all bandwidth limits. The new limits also apply to active transfers.")
        .takes(&[IF_MATCH])
        .accepts("BandwidthWanted")
        .returns(&[(200, "The limits are committed. Each node applies them when it has received the change.")])
        .refuses(&[BAD_SETTINGS, NOT_HERE, SETTINGS_CHANGED])
        .handled_by(|call, (), wanted| {
            Box::pin(async move {
                let only_if = settings_condition(&call.parts.headers);
                Ok(call.registry.settings.set_bandwidth(wanted, only_if).await?)
            })
        });
