//! `/api/v1/bandwidth`: bandwidth limits between regions.

use super::shared::{BAD_SETTINGS, NOT_HERE};
use crate::endpoint::{AdminEndpoint, AdminRight, AdminRoute, AnyEndpoint};
use http::Method;
use portolan_registry::BandwidthSettings;

pub(super) const ENDPOINTS: &[&dyn AnyEndpoint] = &[&READ_BANDWIDTH, &SET_BANDWIDTH];

pub const READ_BANDWIDTH: AdminEndpoint<BandwidthSettings> =
    AdminRoute::new(&Method::GET, "bandwidth", "readBandwidth", AdminRight::OBSERVERS)
        .summary("Get the bandwidth limits between regions.")
        .returns(&[(
            200,
            "The limits, in the order of evaluation. The leader confirmed them, because a client needs all current \
             limits to change one.",
        )])
        .handled_by(|call, (), ()| Box::pin(async move { Ok(call.registry.settings.bandwidth().await?) }));

pub const SET_BANDWIDTH: AdminEndpoint<BandwidthSettings, BandwidthSettings> =
    AdminRoute::new(&Method::PUT, "bandwidth", "setBandwidth", AdminRight::OPERATORS)
        .summary("Replace all bandwidth limits. The new limits also apply to active transfers.")
        .accepts("BandwidthWanted")
        .returns(&[(200, "The limits are committed. Each node applies them when it has received the change.")])
        .refuses(&[BAD_SETTINGS, NOT_HERE])
        .handled_by(|call, (), wanted| {
            Box::pin(async move { Ok(call.registry.settings.set_bandwidth(wanted).await?) })
        });
