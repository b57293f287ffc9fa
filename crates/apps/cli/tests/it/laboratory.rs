//! `kontiki sim --serve`, in Chromium.

use serde_json::json;

use crate::chromium::{Chromium, Tab};
use crate::cluster::{Process, run};
use crate::console::HOSTILE;

fn seek(browser: &mut Chromium, tab: &Tab, micros: u64) {
    browser.ask(tab, &format!("slider.value = {micros}; slider.dispatchEvent(new Event('input'))"));
}

/// Clicks the network's topmost message with this text.
fn click_message(browser: &mut Chromium, tab: &Tab, text: &str) {
    let find = format!(
        "ring.scrollIntoView({{ block: 'center' }}); [...ring.querySelectorAll('.dot')]
         .findLast((it) => it.textContent.includes('{text}')).getBoundingClientRect().toJSON()"
    );
    let bounds = browser.ask(tab, &find);
    let [x, y] = [["left", "right"], ["top", "bottom"]]
        .map(|sides| sides.map(|it| bounds[it].as_f64().unwrap() / 2.0).iter().sum::<f64>());
    for kind in ["mousePressed", "mouseReleased"] {
        let event = json!({"type": kind, "x": x, "y": y, "button": "left", "clickCount": 1});
        browser.send(tab, "Input.dispatchMouseEvent", &event);
    }
}

#[test]
fn an_exercise_is_solved_on_the_page_and_shared_and_replayed() {
    let directory = tempfile::tempdir().unwrap();
    let Some(mut browser) = Chromium::start(directory.path()) else {
        return;
    };
    let args = ["sim", "exercise", "head-of-line", "--serve", "--port=0"].map(str::to_owned);
    let mut server = Process::start(&args, &directory.path().join("log"));
    let line = server.wait_for_line("Open").expect("it listens");
    let tab = browser.person(line.split(' ').nth(1).unwrap());
    browser.see(&tab, "Not solved yet");

    browser.fill(&tab, &[("node", "client1"), ("request", HOSTILE)]);
    browser.press(&tab, "Send request", 1);
    browser.see(&tab, "is not a request: try send 8");
    assert_eq!(browser.ask(&tab, "document.images.length"), 0);
    for (micros, request) in [(1_500_000, "send 1"), (1_600_000, "send 3")] {
        seek(&mut browser, &tab, micros);
        browser.fill(&tab, &[("request", request)]);
        browser.press(&tab, "Send request", 1);
        browser.see(&tab, &format!("request client1 {request}"));
    }
    seek(&mut browser, &tab, 1_515_000);
    click_message(&mut browser, &tab, "seq 101");
    for text in ["1.515 drop client1 server 1", "Solved.", "retransmits seq 101"] {
        browser.see(&tab, text);
    }
    browser.press(&tab, "Crash", 1);
    browser.see(&tab, "Not solved yet");
    browser.ask(&tab, "document.querySelector('[aria-label$=\"crash client1\"]').click()");
    browser.see(&tab, "Solved.");

    // Playback continues past the end.
    seek(&mut browser, &tab, 11_600_000);
    browser.press(&tab, "Play", 1);
    browser.expect(&tab, "slider.value > 11600000");
    browser.press(&tab, "Pause", 1);

    let link = browser.ask(&tab, "location.href");
    let other = browser.person(link.as_str().unwrap());
    browser.see(&other, "Solved.");
    let script = browser.ask(&other, "new URLSearchParams(location.hash.slice(1)).get('run')");
    let path = directory.path().join("run.txt");
    std::fs::write(&path, script.as_str().unwrap()).unwrap();
    let replayed = run(&["sim", "replay", path.to_str().unwrap()]);
    assert!(replayed.status.success(), "{replayed:?}");
    assert!(String::from_utf8_lossy(&replayed.stdout).contains("Solved."));
}

#[test]
fn the_router_is_preselected_and_a_planted_bug_can_be_switched_off() {
    let directory = tempfile::tempdir().unwrap();
    let Some(mut browser) = Chromium::start(directory.path()) else {
        return;
    };
    let args = ["sim", "exercise", "in-doubt", "--serve", "--port=0"].map(str::to_owned);
    let mut server = Process::start(&args, &directory.path().join("log"));
    let line = server.wait_for_line("Open").expect("it listens");
    let tab = browser.person(line.split(' ').nth(1).unwrap());
    browser
        .expect(&tab, "node.value == 'router' && !document.body.innerText.includes('S safeguard')");

    browser.ask(&tab, "bug.value = 'torn-write'; bug.dispatchEvent(new Event('change'))");
    browser.see(&tab, "S safeguard");
    for (micros, node, request) in
        [(0, "n1", "campaign"), (1_000_000, "n1", "put 1234"), (1_025_000, "n3", "tear")]
    {
        seek(&mut browser, &tab, micros);
        browser.fill(&tab, &[("node", node), ("request", request)]);
        browser.press(&tab, "Send request", 1);
        browser.see(&tab, &format!("request {node} {request}"));
    }
    browser.see(&tab, "Violated at");
    browser.ask(
        &tab,
        "document.body.dispatchEvent(new KeyboardEvent('keydown', {key: 's', bubbles: true}))",
    );
    browser.see(&tab, "The invariants hold");

    // Only the controls that act on a job are offered.
    browser.ask(&tab, "bug.value = 'straggler'; bug.dispatchEvent(new Event('change'))");
    browser.see(&tab, "jobs succeed");
    browser.expect(&tab, "!/Send request|Isolate|Step clock|Heal|drop it/.test(document.getElementById('act').innerText)");
    browser.fill(&tab, &[("node", "worker3")]);
    browser.press(&tab, "Crash", 1);
    browser.see(&tab, "The invariants hold");
}
