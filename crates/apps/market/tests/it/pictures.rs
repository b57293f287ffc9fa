//! Uploading, serving, arranging and deleting the pictures of items.

use std::collections::BTreeMap;
use std::io::{self, Cursor};
use std::sync::Arc;

use image::{ImageFormat, Rgb, RgbImage};
use kv::store::{Location, Store};
use market::{Integrations, PictureStore};
use market_core::Moment;
use market_core::picture::{UNUSED, Unused};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::browser::Browser;
use crate::web::{sell, seller};
use crate::world::Running;

const PAGE: &str = "/desk/items/1/pictures";

/// A picture that is red on the left and blue on the right.
pub(crate) fn drawing(format: ImageFormat, width: u32, height: u32) -> Vec<u8> {
    let colour = |x, _| Rgb(if x < width / 2 { [255, 0, 0] } else { [0, 0, 255] });
    let mut file = Cursor::new(Vec::new());
    RgbImage::from_fn(width, height, colour).write_to(&mut file, format).unwrap();
    file.into_inner()
}

/// A JPEG as from a phone that was held upright: EXIF orientation 6, and more metadata.
fn photo() -> Vec<u8> {
    let exif = b"Exif\0\0MM\0\x2a\0\0\0\x08\0\x01\x01\x12\0\x03\0\0\0\x01\0\x06\0\0\0\0\0\0GPS 48N";
    let segment = [0xff, 0xe1, 0, u8::try_from(exif.len() + 2).unwrap()];
    let jpeg = drawing(ImageFormat::Jpeg, 960, 64);
    [&jpeg[..2], &segment, exif, &jpeg[2..], b"GPS in a trailer"].concat()
}

/// Sends a request with any bytes. Returns the reply's head and body.
pub(crate) async fn exchange(
    browser: &Browser,
    line: [&str; 2],
    headers: &str,
    body: &[u8],
) -> (String, Vec<u8>) {
    let (mut stream, head) = browser.connect(line[0], line[1]).await;
    let head = format!("{head}content-length: {}\r\n{headers}\r\n", body.len());
    stream.write_all(&[head.as_bytes(), body].concat()).await.unwrap();
    let mut reply = Vec::new();
    stream.read_to_end(&mut reply).await.unwrap();
    let end = reply.windows(4).position(|it| it == b"\r\n\r\n").unwrap();
    let body = reply.split_off(end + 4);
    (String::from_utf8(reply).unwrap(), body)
}

async fn fetch(browser: &Browser, path: &str) -> (String, Vec<u8>) {
    exchange(browser, ["GET", path], "", b"").await
}

/// Returns the status and the page.
async fn upload(browser: &Browser, files: &[(&str, &[u8])]) -> (u16, String) {
    let mut body = Vec::new();
    for (name, content) in files {
        let disposition = format!("form-data; name=\"pictures\"; filename=\"{name}\"");
        body.extend(format!("--cut-here\r\ncontent-disposition: {disposition}\r\n\r\n").bytes());
        body.extend_from_slice(content);
        body.extend(b"\r\n");
    }
    body.extend(b"--cut-here--\r\n");
    let kind = "content-type: multipart/form-data; boundary=cut-here\r\n";
    let (head, page) = exchange(browser, ["POST", PAGE], kind, &body).await;
    (head[9..12].parse().unwrap(), String::from_utf8(page).unwrap())
}

async fn thumbnail(browser: &Browser) -> RgbImage {
    let (_, file) = fetch(browser, "/items/1/thumbnail").await;
    image::load_from_memory(&file).unwrap().into_rgb8()
}

#[tokio::test(flavor = "multi_thread")]
async fn uploads_are_upright_scaled_and_free_of_metadata() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    let mut shop = seller(&market, "Oak").await;
    sell(&mut shop, "Lamp", "5", "1").await;
    let mut guest = Browser::new(&market.web);
    assert!(guest.get("/").await.text.contains("/items/1/thumbnail"));
    assert!(fetch(&guest, "/items/1/thumbnail").await.0.contains("image/svg+xml"));
    assert!(shop.get("/items/1").await.text.contains(PAGE));

    let (photo, webp) = (photo(), drawing(ImageFormat::WebP, 40, 30));
    let files = [("a.jpg", &*photo), ("wrong name.txt", &*webp), ("again.jpg", &*photo)];
    assert_eq!(upload(&shop, &files).await.0, 303);
    assert!(guest.get("/items/1").await.text.contains("Lamp, picture 2 of 2"));
    let small = thumbnail(&guest).await;
    assert_eq!(small.dimensions(), (32, 480));
    assert!(small[(16, 10)].0[0] > 200 && small[(16, 470)].0[2] > 200);
    let page = shop.get(PAGE).await;
    let (first, second) = (page.field("remove"), page.field("first"));
    let url = format!("/items/1/pictures/{first}.jpg");
    let (head, full) = fetch(&guest, &url).await;
    assert!(head.contains("image/jpeg") && head.contains("nosniff"), "{head}");
    assert_eq!(image::load_from_memory(&full).unwrap().height(), 960);
    let text = String::from_utf8_lossy(&full);
    assert!(!text.contains("GPS") && !text.contains("Exif"));

    let known = format!("if-none-match: \"{first}\"\r\n");
    assert_eq!(guest.send("GET", "/items/1/thumbnail", &known, "").await.status, 304);
    let arrange = format!("{PAGE}/arrange");
    let mut other = seller(&market, "Elm").await;
    assert_eq!(other.post(&arrange, &[("remove", &first)]).await.status, 403);
    assert_eq!(upload(&other, &[("a.jpg", b"x")]).await.0, 403);
    shop.post(&arrange, &[("first", &second)]).await;
    assert_eq!(thumbnail(&guest).await.dimensions(), (40, 30));
    shop.post(&arrange, &[("remove", &first)]).await;
    assert_eq!(guest.get(&url).await.status, 404);
    market.stop().await;

    let market = Running::start(dir.path()).await;
    assert_eq!(thumbnail(&Browser::new(&market.web)).await.dimensions(), (40, 30));
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_files_are_named_and_the_others_added() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    let mut shop = seller(&market, "Oak").await;
    sell(&mut shop, "Lamp", "5", "1").await;
    let jpeg = drawing(ImageFormat::Jpeg, 64, 64);
    let mut huge = jpeg.clone();
    let frame = huge.windows(2).position(|it| it == [0xff, 0xc0]).unwrap();
    huge[frame + 5..frame + 9].fill(0x27);
    let cases: [(&str, &[u8], &str); 6] = [
        ("<b>.svg", b"<svg onload='x'/>", "&lt;b&gt;.svg: this is not a supported"),
        ("empty", b"", "empty: the file is empty"),
        ("phone", b"\0\0\0\x18ftypheic", "phone: HEIC is not supported"),
        ("cut", &jpeg[..jpeg.len() - 20], "cut: the picture is damaged"),
        ("huge", &huge, "10023 \u{d7} 10023 pixels"),
        ("long", &vec![0; (16 << 20) + 1], "long: a file has at most 16 MiB"),
    ];
    let mut files = Vec::from(cases.map(|(name, content, _)| (name, content)));
    files.push(("good", &jpeg));
    let (status, page) = upload(&shop, &files).await;
    assert_eq!(status, 422);
    for (_, _, message) in cases {
        assert!(page.contains(message), "{message}: {page}");
    }
    assert_eq!(thumbnail(&shop).await.dimensions(), (64, 64));
    let more: Vec<_> = (1..=8).map(|side| drawing(ImageFormat::Png, side, 1)).collect();
    let more: Vec<_> = more.iter().map(|file| ("more", &**file)).collect();
    assert_eq!(upload(&shop, &more).await.1.matches("at most 8 pictures").count(), 1);
    market.stop().await;
}

#[derive(Debug, Default)]
struct Memory(Mutex<BTreeMap<String, Vec<u8>>>);

impl PictureStore for Memory {
    fn get(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        Ok(self.0.lock().get(name).cloned())
    }

    fn put(&self, name: &str, content: &[u8]) -> io::Result<()> {
        self.0.lock().insert(name.to_owned(), content.to_vec());
        Ok(())
    }

    fn delete(&self, name: &str) -> io::Result<()> {
        self.0.lock().remove(name);
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_external_store_gets_the_files_and_loses_removed_ones_when_they_are_due() {
    let (dir, files) = (tempfile::tempdir().unwrap(), Arc::new(Memory::default()));
    let start = || {
        let mut integrations = Integrations::default();
        integrations.pictures = Some(Arc::<Memory>::clone(&files));
        Running::start_integrated(dir.path(), None, integrations)
    };
    let market = start().await;
    let mut shop = seller(&market, "Oak").await;
    sell(&mut shop, "Lamp", "5", "1").await;
    let [first, second] = [8, 9].map(|side| drawing(ImageFormat::Png, side, side));
    upload(&shop, &[("a", &first), ("b", &second)]).await;
    let removed = shop.get(PAGE).await.field("remove");
    shop.post(&format!("{PAGE}/arrange"), &[("remove", &removed)]).await;
    market.stop().await;
    assert_eq!(files.0.lock().len(), 4);

    // The grace period passes.
    let store = Store::open(&Location::Directory(dir.path().into())).await.unwrap();
    for (key, found) in store.list(UNUSED.as_bytes()).await.unwrap() {
        let mut unused: Unused = serde_json::from_slice(&found.value).unwrap();
        unused.due = Moment::from_millis(0);
        store.put(&key, &serde_json::to_vec(&unused).unwrap()).await.unwrap();
    }
    store.close().await.unwrap();
    let market = start().await;
    tokio::task::block_in_place(|| testkit::eventually("the sweep", || files.0.lock().len() == 2));
    assert_eq!(thumbnail(&Browser::new(&market.web)).await.dimensions(), (9, 9));
    market.stop().await;
}
