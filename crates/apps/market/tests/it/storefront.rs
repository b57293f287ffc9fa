//! What a shop shows of itself: the logo, link previews, the sitemap and the variants' selectors.

use image::ImageFormat;

use crate::admin::admin;
use crate::browser::Browser;
use crate::import::import;
use crate::pages::{assert_shows, link};
use crate::pictures::{drawing, exchange};
use crate::web::{sell, seller};
use crate::world::Running;

async fn upload(browser: &Browser, path: &str, file: &[u8]) -> u16 {
    let head = b"--cut\r\ncontent-disposition: form-data; name=\"f\"; filename=\"f\"\r\n\r\n";
    let (body, kind) = ([head, file, b"\r\n--cut--\r\n"].concat(), "multipart/form-data");
    let headers = format!("content-type: {kind}; boundary=cut\r\n");
    exchange(browser, ["POST", path], &headers, &body).await.0[9..12].parse().unwrap()
}

/// Returns the path of the picture in a page's link preview.
async fn preview_picture(market: &Running, path: &str) -> Option<String> {
    let page = Browser::new(&market.web).get(path).await.text;
    let (_, rest) = page.split_once(&format!("og:image\" content=\"http://{}", market.web))?;
    Some(rest.split('"').next()?.to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_logo_is_on_every_page_and_in_previews_without_a_photo() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    let (mut admin, mut shop) = (admin(&market).await, seller(&market, "Oak").await);
    sell(&mut shop, "Lamp \"A\"", "5", "1").await;
    let (item, file) = (shop.get("/items/1").await, drawing(ImageFormat::Png, 60, 20));
    assert_shows(&item, "og:title\" content=\"Lamp &quot;A&quot;\"");
    assert_shows(&item, "og:description\" content=\"$5. Made of oak. For two.\"");
    assert_eq!(upload(&shop, "/admin/logo", &file).await, 403);
    assert_eq!(upload(&admin, "/admin/logo", &file).await, 303);
    assert_eq!(upload(&admin, "/admin/logo", b"<svg/>").await, 422);
    assert_shows(&shop.get("/nowhere").await, "<img src=\"/items/0/pictures/");
    let logo = preview_picture(&market, "/items/1").await.unwrap();
    assert!(exchange(&shop, ["GET", &logo], "", b"").await.0.contains("image/jpeg"));
    upload(&shop, "/desk/items/1/pictures", &file).await;
    assert!(preview_picture(&market, "/items/1").await.unwrap().starts_with("/items/1/"));
    market.assert_sound().await;
    market.stop().await;

    let market = Running::start(dir.path()).await;
    assert_eq!(preview_picture(&market, "/").await.as_ref(), Some(&logo));
    admin = Browser::join(&market.web, "root").await;
    assert_eq!(admin.post("/admin/logo/remove", &[]).await.status, 303);
    assert_eq!(preview_picture(&market, "/").await, None);
    assert_eq!(admin.get(&logo).await.status, 404);
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_product_has_a_selector_per_option_and_one_entry_in_the_sitemap() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    let mut ann = seller(&market, "ann").await;
    for variant in ["Shirt,S,Blue", "Shirt,S,Red", "Shirt,L,Blue", "Shirt,L,Red", "Cap,,", "Hat,,"]
    {
        import(&market, &format!("name,option1,option2,price,quantity\n{variant},5,1"), false)
            .await;
    }
    let page = ann.get("/items/2").await;
    assert_eq!(page.text.matches("class=\"options\"").count(), 2);
    assert!(page.text.contains("Option 2: <strong><bdi>Red"));
    let target = |value| link(&page, value).unwrap().split('"').next().unwrap().to_owned();
    assert_eq!(["L", "Blue"].map(target), ["/items/4", "/items/1"]);

    ann.post("/desk/items/5/remove", &[]).await;
    let url = |path| format!("<url><loc>http://{}{path}</loc></url>", market.web);
    let urls = ["/", "/items/1", "/items/6"].map(url).concat();
    assert_shows(&ann.get("/sitemap.xml").await, &format!("0.9\">{urls}</urlset>"));
    assert_eq!(ann.get("/sitemap.xml?page=1").await.status, 404);
    assert_shows(&ann.get("/robots.txt").await, &format!("http://{}/sitemap.xml", market.web));
    market.stop().await;
}
