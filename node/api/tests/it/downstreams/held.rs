//! Images that deployments pin by their digests.

use super::pair::{COMPARE, ClusterPair};
use serde_json::{Value, json};

async fn missing(pair: &ClusterPair) -> Vec<Value> {
    let comparison = pair.admin.change("POST", COMPARE, &Value::Null).await;
    comparison["missing"].as_array().unwrap().iter().map(|one| one["image"].clone()).collect()
}

#[tokio::test]
async fn a_held_image_without_a_tag_is_missing_until_the_downstream_has_it() {
    let pair = ClusterPair::start().await;
    let held = pair.push("app", "stable", 1).await;
    pair.admin.change("POST", "holds?prefix=team/app", &json!({"name": "prod-eu", "images": ["stable"]})).await;
    // The second image has neither a tag nor a hold in the end.
    pair.push("app", "stable", 2).await;
    pair.push("app", "stable", 3).await;

    pair.set(json!({"tags": "stable"})).await;
    pair.until_current().await;
    assert_eq!(missing(&pair).await, Vec::<Value>::new());

    pair.set(json!({})).await;
    pair.until_current().await;
    assert_eq!(missing(&pair).await, [json!(format!("team/app@{held}"))]);

    pair.remote.push_image("copy/app", "pinned", 1).await;
    assert_eq!(missing(&pair).await, Vec::<Value>::new());
    pair.stop().await;
}
