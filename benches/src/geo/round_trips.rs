//! Measures tag reads and pushes in round trips of the WAN, at each kind of node.

use super::plan::GeoPlan;
use crate::compare::bench::{Bench, ChartId};
use crate::compare::outcome::Better;
use crate::compare::push::next_seed;
use portolan_test_kit::geo::{Geo, Plan};
use portolan_test_kit::image::Image;
use portolan_test_kit::{Result, layout, tool, wait};
use serde_json::json;
use std::time::{Duration, Instant};

/// So long that the work of clients and nodes hardly counts.
const RTT: Duration = Duration::from_millis(300);
const WITHIN: Duration = Duration::from_secs(120);
const MEDIA_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";
const CLIENTS: [(&str, &str); 3] = [
    ("skopeo", "copy --dest-tls-verify=false oci:image:v1 docker://TARGET"),
    ("crane", "push --insecure image TARGET"),
    ("oras", "cp --to-plain-http --from-oci-layout image:v1 TARGET"),
];

/// Measures three clusters in turn.
///
/// # Errors
/// A cluster or a client fails.
pub async fn run(bench: &mut Bench<GeoPlan>) -> Result<()> {
    let note = "Durations divided by the 300 ms between the regions. A push has three new layers of 4 kB.";
    let chart = bench.chart("wan-trips", "Reads and pushes", ("round trips", Better::Lower), note);
    for (voters, nodes_per_region) in [(3, 1), (3, 3), (5, 1)] {
        bench.prepare(&format!("{voters} regions with {nodes_per_region} nodes each"));
        let (geo, names) = start(voters, nodes_per_region).await?;
        let leader = geo.cluster.leader().await?;
        let distant = |votes| {
            let is_wanted = |at: &usize| {
                geo.node(*at).region != geo.node(leader).region && names.contains(&geo.node(*at).name) == votes
            };
            geo.all().find(is_wanted).ok_or("no such node")
        };
        let places = match (voters, nodes_per_region) {
            (3, 1) => vec![("leader", leader), ("distant voter", distant(true)?), ("edge node", distant(false)?)],
            (3, _) => vec![("distant non-voter", distant(false)?)],
            _ => vec![("one of five voters", distant(true)?)],
        };
        for (name, at) in places.iter().copied().cycle().take(places.len() * bench.plan.repetitions) {
            let mut place = MeasuredNode { bench, chart, geo: &geo, name, at };
            place.tags().await?;
            place.pushes().await?;
        }
        if voters == 5 {
            MeasuredNode { bench, chart, geo: &geo, name: "cut-off node", at: distant(true)? }.cut_off().await?;
        }
        geo.down().await?;
    }
    Ok(())
}

/// Starts regions with one voter each, and one with an edge node. Returns the names of the voters.
async fn start(voters: usize, nodes_per_region: usize) -> Result<(Geo, Vec<String>)> {
    let names = &["one", "two", "three", "four", "five"][..voters];
    let regions: Vec<String> =
        names.iter().chain(&["edge"]).map(|name| format!("{{ name = {name:?}, nodes = 3 }}")).collect();
    let topology = format!(
        "name = 'far'\nseed = 1\ndefaults = {{ rtt = '{RTT:?}', rate = '1gbit' }}\nregions = [{}]",
        regions.join(",")
    );
    let environment = vec![
        ("PORTOLAN_CLUSTER_PROFILE", "global".to_owned()),
        ("PORTOLAN_CLUSTER_PROMOTE_AFTER_MS", "1000".to_owned()),
    ];
    let arguments = vec!["--edge".to_owned(), "edge".to_owned()];
    let geo = Geo::start(&topology, Plan { nodes_per_region, arguments, environment, ..Plan::default() }).await?;
    geo.cluster.command(0, &["cluster", "voters", "auto", "--count", &voters.to_string()]).await?;
    let names = geo.cluster.wait_voters(&[0], WITHIN, |names| names.len() == voters).await?;
    geo.set_repos(0, "local", &json!({"tag_reads": "local"})).await?;
    geo.set_repos(0, "regional", &json!({"blob_checks": "regional"})).await?;
    Ok((geo, names))
}

struct MeasuredNode<'a> {
    bench: &'a mut Bench<GeoPlan>,
    chart: ChartId,
    geo: &'a Geo,
    name: &'a str,
    at: usize,
}

impl MeasuredNode<'_> {
    async fn time<T>(&mut self, case: &str, operation: impl Future<Output = T>) -> T {
        let began = Instant::now();
        let result = operation.await;
        self.bench.add_value(self.chart, case, self.name, began.elapsed().div_duration_f64(RTT));
        result
    }

    async fn tags(&mut self) -> Result<()> {
        let (client, tag) = (self.geo.cluster.registry(self.at), next_seed().to_string());
        let [old, new] = [1, 2].map(|seed| Image::seeded(seed, &[100]));
        tokio::try_join!(
            client.push("plain", "v1", &old),
            client.push("local", "v1", &old),
            client.push("local", "v2", &new)
        )?;
        self.geo.wait_settled(self.geo.all(), WITHIN).await?;
        self.time("tag read", client.manifest("plain", "v1")).await?;
        self.time("tag read, local", client.manifest("local", "v1")).await?;
        self.time("new tag", client.push_manifest("local", &tag, MEDIA_TYPE, &old.manifest)).await?;
        Ok(self.time("move of a local tag", client.push_manifest("local", &tag, MEDIA_TYPE, &new.manifest)).await?)
    }

    async fn pushes(&mut self) -> Result<()> {
        for (client, arguments) in CLIENTS {
            if !tool::is_installed(client) {
                self.bench.skip(format!("{client} at the {}: `deploy/test.sh clients` installs it", self.name));
                continue;
            }
            for checks in ["linearizable", "regional"] {
                let (home, seed) = (tool::Home::new()?, next_seed());
                layout::write_image(&home.path().join("image"), &Image::seeded(seed, &[4_000; 3]), "v1")?;
                let arguments =
                    arguments.replace("TARGET", &format!("{}/{checks}:{seed}", self.geo.node(self.at).registry));
                self.time(
                    &format!("{client} push, {checks}"),
                    home.run(client, &arguments.split(' ').collect::<Vec<_>>()),
                )
                .await?;
            }
        }
        Ok(())
    }

    async fn cut_off(&mut self) -> Result<()> {
        let client = self.geo.cluster.registry(self.at);
        self.geo.wan.cut(&self.geo.node(self.at).region)?;
        let is_cut_off = async || {
            client.get("/readyz/fresh").await.ok().filter(|response| response.status() == 503).ok_or_else(String::new)
        };
        wait::until("the end of the lease", WITHIN, is_cut_off).await?;
        self.time("tag read", client.manifest("plain", "v1")).await?;
        Ok(())
    }
}
