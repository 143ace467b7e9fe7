//! Measures tag reads, pushes and cold pulls in round trips of the WAN, at each kind of node.

use super::plan::GeoPlan;
use crate::compare::bench::{Bench, ChartId};
use crate::compare::outcome::Better;
use crate::compare::push::next_seed;
use futures::future::try_join_all;
use portolan_test_kit::geo::{Geo, Plan};
use portolan_test_kit::image::Image;
use portolan_test_kit::large_blob::LargeBlob;
use portolan_test_kit::production::CurrentDocker;
use portolan_test_kit::{Result, layout, tool, wait};
use serde_json::json;
use std::path::PathBuf;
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
/// Each is also the name of a repository with that setting.
const BLOB_CHECKS: [&str; 2] = ["linearizable", "regional"];

const PULLS: [(&str, &str); 2] = [
    ("skopeo", "copy --src-tls-verify=false docker://TARGET dir:image"),
    // With the default format, crane 0.21 hangs at ten layers.
    ("crane", "pull --insecure --format oci TARGET image"),
];
/// Each has a repository that no other region stores.
const HOLDING_REGIONS: [&str; 2] = ["one", "two"];
/// The region of the edge node.
const EDGE: &str = "edge";

/// Measures three clusters in turn, and the first of them also with the baseline.
///
/// # Errors
/// A cluster or a client fails.
pub async fn run(bench: &mut Bench<GeoPlan>) -> Result<()> {
    let note = "Durations divided by the 300 ms between the regions. A push has three new layers of 4 kB, and waits for \
        two regions. A cold pull has ten such layers.";
    let chart = bench.chart("wan-trips", "Reads and pushes", ("round trips", Better::Lower), note);
    if let Some(baseline) = bench.plan.baseline.clone() {
        measure(bench, chart, ClusterShape { voters: 3, nodes_per_region: 1, baseline: Some(baseline) }).await?;
    }
    for (voters, nodes_per_region) in [(3, 1), (3, 3), (5, 1)] {
        measure(bench, chart, ClusterShape { voters, nodes_per_region, baseline: None }).await?;
    }
    Ok(())
}

struct ClusterShape {
    voters: usize,
    nodes_per_region: usize,
    /// The program of the nodes, unless it is the measured one.
    baseline: Option<PathBuf>,
}

async fn measure(bench: &mut Bench<GeoPlan>, chart: ChartId, shape: ClusterShape) -> Result<()> {
    let ClusterShape { voters, nodes_per_region, .. } = shape;
    let suffix = if shape.baseline.is_some() { ", baseline" } else { "" };
    bench.prepare(&format!("{voters} regions with {nodes_per_region} nodes each{suffix}"));
    let (geo, names) = start(shape).await?;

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

    for (turn, (name, at)) in places.iter().copied().cycle().take(places.len() * bench.plan.repetitions).enumerate() {
        let is_first = turn < places.len();
        let mut place = MeasuredNode { bench, chart, geo: &geo, name: &format!("{name}{suffix}"), at, is_first };
        place.tags().await?;
        place.pushes().await?;
        place.large_layer().await?;
        place.cold_pulls().await?;
        place.docker().await?;
    }
    if voters == 5 {
        MeasuredNode { bench, chart, geo: &geo, name: "cut-off node", at: distant(true)?, is_first: true }
            .cut_off()
            .await?;
    }
    geo.down().await.map(drop)
}

/// Starts regions with one voter each, and one with an edge node. Returns the names of the voters.
async fn start(shape: ClusterShape) -> Result<(Geo, Vec<String>)> {
    let ClusterShape { voters, nodes_per_region, baseline: program } = shape;
    let names = &["one", "two", "three", "four", "five"][..voters];
    let regions: Vec<String> =
        names.iter().chain(&[EDGE]).map(|name| format!("{{ name = {name:?}, nodes = 3 }}")).collect();
    let topology = format!(
        "name = 'far'\nseed = 1\ndefaults = {{ rtt = '{RTT:?}', rate = '1gbit' }}\nregions = [{}]",
        regions.join(",")
    );
    let environment = vec![
        ("PORTOLAN_CLUSTER_PROFILE", "global".to_owned()),
        ("PORTOLAN_CLUSTER_PROMOTE_AFTER_MS", "1000".to_owned()),
    ];
    let arguments = vec!["--edge".to_owned(), EDGE.to_owned()];
    let geo =
        Geo::start(&topology, Plan { nodes_per_region, arguments, environment, program, ..Plan::default() }).await?;
    geo.cluster.command(0, &["cluster", "voters", "auto", "--count", &voters.to_string()]).await?;
    let names = geo.cluster.wait_voters(&[0], WITHIN, |names| names.len() == voters).await?;

    for region in HOLDING_REGIONS {
        let settings = json!({"regions": {"only": [region]}, "ack": {"regions": 1, "copies": 1}});
        geo.set_repos(0, &format!("only-{region}"), &settings).await?;
    }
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
    /// Whether this is the first repetition at the node.
    is_first: bool,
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
            for checks in BLOB_CHECKS {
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

    /// The first uploads open the congestion window of the link, which the last one does not count. They go to two regions
    /// only, because a mirror would choose any of the equally distant ones.
    async fn large_layer(&mut self) -> Result<()> {
        let node = self.geo.node(self.at);
        let other = HOLDING_REGIONS.into_iter().find(|region| *region != node.region).ok_or("no other region")?;
        let own = if node.region == EDGE { HOLDING_REGIONS[1] } else { &node.region };
        let repo = format!("pair-{own}");
        self.geo.set_repos(self.at, &repo, &json!({"regions": {"only": [own, other]}})).await?;

        let [first, second, third] = [(); 3].map(|()| LargeBlob::new(next_seed(), 20));
        if self.is_first {
            self.time("layer of 20 MiB, idle link", first.push(node, &repo)).await?;
            second.push(node, &repo).await?;
        }
        self.time("layer of 20 MiB, used link", third.push(node, &repo)).await?;
        self.geo.wait_settled(self.geo.all(), WITHIN).await
    }

    async fn cold_pulls(&mut self) -> Result<()> {
        // The pushes have reported the missing clients.
        for (client, arguments) in PULLS.into_iter().filter(|(client, _)| tool::is_installed(client)) {
            let home = tool::Home::new()?;
            let arguments = arguments.replace("TARGET", &self.distant_image().await?);
            self.time(&format!("{client} pull, cold"), home.run(client, &Vec::from_iter(arguments.split(' ')))).await?;
        }
        Ok(())
    }

    async fn docker(&mut self) -> Result<()> {
        let Some(system) = std::env::var_os("PORTOLAN_CURRENT_DEBIAN").map(PathBuf::from) else {
            self.bench.skip(format!("docker at the {}: `deploy/test.sh setup production` installs it", self.name));
            return Ok(());
        };
        let registry = &self.geo.node(self.at).registry;
        let docker = CurrentDocker::start(&system, registry.parse()?).await?;

        for checks in BLOB_CHECKS {
            let seed = next_seed();
            let name = format!("{registry}/{checks}:{seed}");
            docker.load(&Image::seeded(seed, &[4_000; 3]), &name).await?;
            self.time(&format!("docker push, {checks}"), docker.run(&format!("push {name}"))).await?;
        }

        let name = self.distant_image().await?;
        self.time("docker pull, cold", docker.run(&format!("pull {name}"))).await
    }

    /// Pushes a new image that only another region stores. Returns its name at the measured node.
    async fn distant_image(&self) -> Result<String> {
        let node = self.geo.node(self.at);
        let region = HOLDING_REGIONS.into_iter().find(|region| *region != node.region).ok_or("no other region")?;
        let holder = self.geo.cluster.registry(self.geo.nodes_of(region)[0]);
        let repo = format!("only-{region}");

        let seed = next_seed();
        let image = Image::seeded(seed, &[4_000; 10]);
        try_join_all(image.blobs().map(|blob| holder.push_blob(&repo, blob))).await?;
        holder.push_manifest(&repo, &seed.to_string(), MEDIA_TYPE, &image.manifest).await?;
        self.geo.wait_settled(self.geo.all(), WITHIN).await?;
        Ok(format!("{}/{repo}:{seed}", node.registry))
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
