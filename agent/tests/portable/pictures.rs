//! Takes screenshots of a real demo, into the folder that `CHITCHAT_PICTURES` names.

use serde_json::json;

use crate::visit::{ALL, Visit};

async fn take(visit: &Visit, scene: &str) {
    let folder = std::env::var("CHITCHAT_PICTURES").expect("CHITCHAT_PICTURES names a folder");
    for (name, scheme, width, height) in [
        ("phone", "light", 390, 1_450),
        ("laptop", "light", 1_366, 700),
        ("dark", "dark", 1_280, 810),
        ("light", "light", 1_280, 810),
    ] {
        visit.show(scheme, width, height).await;
        let sharp =
            json!({ "width": width, "height": height, "deviceScaleFactor": 1.5, "mobile": false });
        visit.send_to_browser("Emulation.setDeviceMetricsOverride", sharp).await;
        let path = format!("{folder}/demo-{scene}-{name}.png");
        std::fs::write(path, visit.screenshot().await).expect("a picture");
    }
    visit.reduce_motion().await;
}

#[tokio::test]
#[ignore = "draws pictures for people"]
async fn pictures_of_the_demo() {
    let visit = Visit::start().await.expect("a browser");
    visit.send_to_browser("Emulation.setScrollbarsHidden", json!({ "hidden": true })).await;
    take(&visit, "start").await;

    visit.click("#udp").await;
    visit.until_count(".link.tcp", 15).await;
    take(&visit, "tcp").await;
    visit.click("#udp").await;
    visit.until_count(".link.tcp", 0).await;

    visit.click("#disc-node-4").await;
    visit.click("#broadcast button").await;
    visit.until_shown_by(&ALL, "broadcast", "flush").await;
    visit.write("node-1", "backup").await;
    visit.until_shown_by(&ALL, "node-1", "backup").await;
    visit.click("#disc-node-3").await;
    visit.click("#large").await;
    visit.until_shown_by(&ALL, "node-3", "1.0 MB").await;
    take(&visit, "write").await;

    visit.click("#split").await;
    visit.until_count(".card .dead", 18).await;
    visit.write("node-5", "reindex").await;
    visit.until_shown_by(&ALL[3..], "node-5", "reindex").await;
    visit.write("node-2", "merge").await;
    visit.until_shown_by(&ALL[..3], "node-2", "merge").await;
    take(&visit, "split").await;

    visit.click("#split").await;
    visit.until_all_agree().await;
    visit.press("Kill", "node-1").await;
    visit.press("Pause", "node-4").await;
    visit.press("Cut off", "node-5").await;
    visit.click("#stranger").await;
    visit.until_text("#caption", "3 of the nodes").await;
    visit.until_count("#node-5 .dead", 5).await;
    take(&visit, "faults").await;
    visit.browser.end(&[]).await;
}
