//! The order in which regions and nodes are shown. Pure.

use super::model::{Model, NodeModel, Region};

/// Sort key of regions and nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum SortKey {
    /// Lowest node id first.
    #[default]
    Number,
    /// Most requests first.
    Requests,
    /// Most bytes from clients first.
    Received,
    /// Most bytes to clients first.
    Sent,
    /// Furthest behind first.
    Lag,
    /// Most bytes to fetch first.
    Queue,
}

impl SortKey {
    /// The next sort key.
    pub(crate) fn next(self) -> Self {
        match self {
            Self::Number => Self::Requests,
            Self::Requests => Self::Received,
            Self::Received => Self::Sent,
            Self::Sent => Self::Lag,
            Self::Lag => Self::Queue,
            Self::Queue => Self::Number,
        }
    }

    /// Name of the sort key.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Number => "number",
            Self::Requests => "requests",
            Self::Received => "in",
            Self::Sent => "out",
            Self::Lag => "lag",
            Self::Queue => "queue",
        }
    }

    /// Value of a node for this sort key; 0 if it is unknown.
    #[expect(clippy::cast_precision_loss, reason = "an order needs no more than 53 bits")]
    fn key(self, node: &NodeModel) -> f64 {
        let rates = node.rates.unwrap_or_default();
        match self {
            Self::Number => 0.0,
            Self::Requests => rates.requests_per_s,
            Self::Received => rates.received_bytes_per_s,
            Self::Sent => rates.sent_bytes_per_s,
            Self::Lag => node.lag.unwrap_or_default() as f64,
            Self::Queue => node.load.map_or(0.0, |load| load.queue_bytes as f64),
        }
    }
}

/// Every region with its nodes, the highest values first. Equal ones keep the order of the members.
pub(crate) fn ordered(model: &Model, sort: SortKey) -> Vec<(&Region, Vec<&NodeModel>)> {
    let mut groups: Vec<(&Region, Vec<&NodeModel>)> = Vec::new();
    for region in &model.regions {
        let mut nodes: Vec<&NodeModel> = model.nodes.iter().filter(|node| node.region == region.name).collect();
        nodes.sort_by(|one, other| sort.key(other).total_cmp(&sort.key(one)));
        groups.push((region, nodes));
    }
    let total = |nodes: &[&NodeModel]| nodes.iter().map(|node| sort.key(node)).sum::<f64>();
    groups.sort_by(|(_, one), (_, other)| total(other).total_cmp(&total(one)));
    groups
}
