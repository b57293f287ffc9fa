//! The replay page, in a real browser.

use std::fs;
use std::process::Command;

use crate::{assert_has, run_sim};

/// A script that operates the page like a reader, and replaces it with its observations.
const READER: &str = r##"<script>
const seen = [];
const text = (id) => document.getElementById(id).innerText;
const press = (key) => document.body.dispatchEvent(new KeyboardEvent("keydown", { key, bubbles: true }));
const choose = (id, value, type) => {
  document.getElementById(id).value = value;
  document.getElementById(id).dispatchEvent(new Event(type));
};
let errors = 0;
addEventListener("error", (event) => seen.push(`error ${++errors}: ${event.message}`));
seen.push(text("title"), text("caption"));
press("ArrowRight");
seen.push(text("caption"), `in flight: ${document.querySelector("#ring .dot") !== null}`);
press("End");
seen.push(text("caption"), text("nodes"));
press("s");
seen.push(text("verdict"));
const background = () => getComputedStyle(document.body).backgroundColor;
const before = background();
press("t");
seen.push(`theme changed: ${background() !== before}`);
for (const option of document.getElementById("chapters").options) {
  choose("chapters", option.value, "change");
  choose("slider", document.getElementById("slider").max / 2, "input");
  for (const key of ["+", "ArrowLeft", "s", "End"]) press(key);
}
seen.push(text("title"), `errors: ${errors}`);
document.documentElement.textContent = seen.join("\n");
</script>"##;

#[test]
fn the_gallery_page_replays_with_the_keyboard_and_the_slider() {
    let names = ["chromium", "chromium-browser", "google-chrome"];
    let Some(browser) = testkit::peers::any_program(&names) else {
        return;
    };
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("gallery.html");
    run_sim(&["gallery", "--html", path.to_str().unwrap()]);
    let page = fs::read_to_string(&path).unwrap();
    assert!(!page.contains("http:") && !page.contains("https:"));
    fs::write(&path, page + READER).unwrap();
    let output = Command::new(browser)
        // The sandbox refuses to run as root, and the page is our own.
        .args(["--headless=new", "--no-sandbox", "--disable-gpu", "--no-first-run"])
        .args(["--disable-background-networking", "--disable-component-update"])
        .args(["--user-data-dir=profile", "--dump-dom"])
        .arg(format!("file://{}", path.display()))
        .current_dir(&directory)
        .output()
        .unwrap();
    let seen = String::from_utf8(output.stdout).unwrap();
    assert!(!seen.contains("<script"), "the reader failed");
    let expected = [
        "Figure 8 of the Raft paper",
        "Press Play",
        "n1 becomes a candidate in term 1",
        "Violated: state machine safety",
        "n1 down",
        "x=1 term 1",
        "n5 leader term 4",
        "The invariants hold",
        "theme changed: true",
        "A deleted key comes back",
        "errors: 0",
    ];
    assert_has(&seen, &expected);
}
