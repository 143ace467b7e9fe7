//! Which addresses the requests of a webhook may reach from this node.

use portolan_https::{NetworkReach, RefusedAddress};
use portolan_meta::webhook::WebhookRow;
use url::Url;

/// The receivers with private addresses that the operator of this node permits to everybody.
pub struct AllowedReceivers {
    node: String,
    receivers: Vec<Url>,
}

impl AllowedReceivers {
    /// `hosts`: the entries of `webhooks.allow_hosts` on the node with this name.
    #[must_use]
    pub fn new(node: &str, hosts: &[String]) -> Self {
        let receivers = hosts.iter().filter_map(|host| Url::parse(&format!("https://{host}")).ok()).collect();
        Self { node: node.to_owned(), receivers }
    }

    pub(crate) fn reach(&self, row: &WebhookRow, url: &Url) -> NetworkReach {
        let is_allowed = self.receivers.iter().any(|receiver| receiver.origin() == url.origin());
        if row.may_be_private || is_allowed { NetworkReach::Private } else { NetworkReach::Public }
    }

    /// Describes a refusal, with the entry that would permit the receiver.
    pub(crate) fn explain(&self, refusal: &RefusedAddress, url: &Url) -> String {
        if !refusal.is_private() || url.scheme() != "https" {
            return refusal.to_string();
        }

        let host = url.host_str().unwrap_or_default();
        let port = url.port_or_known_default().unwrap_or_default();
        format!("{refusal}; an operator can add \"{host}:{port}\" to webhooks.allow_hosts of the node {}", self.node)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{AllowedReceivers, Url, WebhookRow};

    #[test]
    fn only_https_to_a_listed_host_and_port_may_be_private() {
        let hosts = ["10.0.0.7:8443", "[FD00:0::7]:443", "169.254.169.254:443"].map(str::to_owned);
        let allowed = AllowedReceivers::new("eu-1", &hosts);
        for (url, expected) in [
            ("https://10.0.0.7:8443/hook", None),
            ("https://[fd00::7]/hook", None),
            ("https://10.0.0.7/hook", Some("add \"10.0.0.7:443\" to webhooks.allow_hosts of the node eu-1")),
            ("https://10.0.0.8:8443/hook", Some("add \"10.0.0.8:8443\" to webhooks.allow_hosts of the node eu-1")),
            ("http://10.0.0.7:8443/hook", Some("only an admin can permit a private address")),
            ("https://169.254.169.254/", Some("addresses are never used")),
        ] {
            let url = Url::parse(url).unwrap();
            let refusal = allowed.reach(&WebhookRow::default(), &url).check(&url).err();
            let text = refusal.map(|refusal| allowed.explain(&refusal, &url));

            assert_eq!(text.is_some(), expected.is_some(), "{url}: {text:?}");
            assert!(text.as_deref().unwrap_or_default().ends_with(expected.unwrap_or_default()), "{url}: {text:?}");
        }
    }
}
