//! Serves the pictures of items, and the page on which sellers upload and arrange them.
//!
//! Lists refer to `/items/ID/thumbnail`, so rendering one reads no gallery. That URL is revalidated
//! with an `ETag`. The files under `/items/ID/pictures/` never change and are cached.

use core::time::Duration;
use std::sync::Arc;

use axum::Router;
use axum::extract::{Path, Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use market_core::goods::{Category, Item};
use market_core::picture::{Format, Gallery, PICTURES_MAX, Picture, detach, promote};
use market_core::{Entity as _, Refusal, Transaction};
use maud::{Markup, html};
use multer::{Constraints, Field, Multipart, SizeLimit};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::fields::Fields;
use super::page_error::PageError;
use super::visitor::Member;
use super::{Page, Site, see};
use crate::pictures::convert::{FILE_BYTES_MAX, PIXELS_MAX};

/// Bytes of an upload request: a full gallery, and the form around it.
const REQUEST_BYTES_MAX: u64 = (PICTURES_MAX * FILE_BYTES_MAX + (64 << 10)) as u64;

/// The timeout of an upload request.
const UPLOAD_TIMEOUT: Duration = Duration::from_mins(10);

/// Upload requests that this process reads at the same time.
static UPLOADS: Semaphore = Semaphore::const_new(16);

/// Files of one request that are examined; the form allows selecting more than fit.
const FILES_MAX: usize = 4 * PICTURES_MAX;

/// Characters of a file name that an error repeats.
const NAME_CHARS_MAX: usize = 80;

/// The routes that need no session.
pub(super) fn files() -> Router<Arc<Site>> {
    Router::new()
        .route("/items/{id}/thumbnail", get(thumbnail))
        .route("/items/{id}/pictures/{name}", get(file))
}

/// The picture of an item in a list. The item's name stands beside it.
pub(super) fn small(item: &Item) -> Markup {
    html! { img.picture src=(format_args!("/items/{}/thumbnail", item.id)) alt="" loading="lazy"; }
}

async fn thumbnail(State(site): State<Arc<Site>>, Path(id): Path<u64>, asked: HeaderMap) -> Page {
    let item = site.shop.catalogue.item(id).await?;
    let item = item.ok_or_else(PageError::not_found)?;
    let (_, pictures) = pictures_of(&site, &item).await?;
    let first = pictures.first();
    let tag = format!("\"{}\"", first.map_or_else(|| item.category.name(), |it| &it.id));
    let known = asked.get(header::IF_NONE_MATCH).map(|it| it.to_str());
    let response = if known.is_some_and(|known| known.is_ok_and(|it| it.contains(&tag))) {
        StatusCode::NOT_MODIFIED.into_response()
    } else if let Some(picture) = first {
        picture_file(&site, picture, &picture.thumbnail()).await?
    } else {
        ([(header::CONTENT_TYPE, "image/svg+xml")], placeholder(&item)).into_response()
    };
    let headers = [(header::ETAG, &*tag), (header::CACHE_CONTROL, "no-cache")];
    Ok((headers, response).into_response())
}

/// Serves a file only while its item lists it, so a removal takes effect at once.
async fn file(State(site): State<Arc<Site>>, Path((id, name)): Path<(u64, String)>) -> Page {
    let gallery = site.shop.records.get::<Gallery>(&id).await?;
    let pictures = gallery.unwrap_or_default().pictures;
    let picture = pictures.iter().find(|it| it.files().contains(&name));
    let picture = picture.ok_or_else(PageError::not_found)?;
    let response = picture_file(&site, picture, &name).await?;
    let headers = [(header::CACHE_CONTROL, "max-age=86400, immutable")];
    Ok((headers, response).into_response())
}

/// A drawing of the item's category, in a colour of its own.
fn placeholder(item: &Item) -> String {
    let hue = item.id * 137 % 360;
    let lines = match item.category {
        Category::Electronics => "M68 26v20M92 26v20M56 46h48v14a24 24 0 0 1-48 0zM80 84v16",
        Category::Fashion => "M62 30L40 42l8 18 10-5v37h44V55l10 5 8-18-22-12c-5 10-31 10-36 0z",
        Category::Others => {
            "M48 52h64v40H48zM44 38h72v14H44zM80 38v54M80 38c-8-18-28-12-20 0M80 38c8-18 28-12 20 0"
        }
    };
    let drawing = html! {
        svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 160 120" {
            rect width="160" height="120" fill=(format_args!("hsl({hue} 60% 86%)")) {}
            path d=(lines) fill="none" stroke=(format_args!("hsl({hue} 45% 36%)"))
                stroke-width="4" stroke-linejoin="round" stroke-linecap="round" {}
        }
    };
    drawing.into_string()
}

pub(super) async fn manage(
    State(site): State<Arc<Site>>,
    member: Member,
    Path(id): Path<u64>,
) -> Page {
    let item = site.editable(&member, id).await?.item;
    pictures_page(&site, &member, &item, None).await
}

/// Removes a picture, or makes it the first.
pub(super) async fn arrange(
    State(site): State<Arc<Site>>,
    member: Member,
    Path(id): Path<u64>,
    fields: Fields,
) -> Page {
    let item = site.editable(&member, id).await?.item;
    let seller = item.seller.clone();
    let rule = move |txn: &mut Transaction<'_>| match fields.get("first") {
        Some(picture) => promote(txn, &seller, id, picture),
        None => detach(txn, &seller, id, fields.text("remove")),
    };
    match site.shop.counter.run(rule).await {
        Ok(()) => Ok(see(&format!("/desk/items/{id}/pictures"))),
        Err(refusal) => pictures_page(&site, &member, &item, Some(&refusal)).await,
    }
}

/// Adds the good files of a multipart form, and names the others.
pub(super) async fn upload(
    State(site): State<Arc<Site>>,
    member: Member,
    Path(id): Path<u64>,
    request: Request,
) -> Page {
    let item = site.editable(&member, id).await?.item;
    let busy = |_| Refusal::Limit("too many uploads are running: try again soon".into());
    let _permit = UPLOADS.try_acquire().map_err(busy)?;
    let outcome = timeout(UPLOAD_TIMEOUT, site.receive(&item, request)).await;
    let late = |_| Err(Refusal::invalid("the upload took too long"));
    match outcome.unwrap_or_else(late) {
        Ok(()) => Ok(see(&format!("/desk/items/{id}/pictures"))),
        Err(refusal) => pictures_page(&site, &member, &item, Some(&refusal)).await,
    }
}

fn multipart(request: Request) -> Result<Multipart<'static>, Refusal> {
    let text = |name| request.headers().get(name).and_then(|it| it.to_str().ok());
    let length = text(header::CONTENT_LENGTH).and_then(|it| it.parse::<u64>().ok());
    if length.is_some_and(|length| length > REQUEST_BYTES_MAX) {
        return Err(Refusal::invalid(too_long()));
    }
    let boundary = multer::parse_boundary(text(header::CONTENT_TYPE).unwrap_or_default());
    let boundary = boundary.map_err(|error| broken(&error))?;
    let limit = Constraints::new().size_limit(SizeLimit::new().whole_stream(REQUEST_BYTES_MAX));
    let body = request.into_body().into_data_stream();
    Ok(Multipart::with_constraints(body, boundary, limit))
}

/// Reads a file of a form; `None` if it is too long.
async fn read_file(field: &mut Field<'_>) -> Result<Option<Vec<u8>>, Refusal> {
    // An overlong file is still read to its end: a browser that is cut off while it sends
    // shows a network error instead of the reply.
    let mut content = Some(Vec::new());
    while let Some(chunk) = field.chunk().await.map_err(|error| broken(&error))? {
        content = content.filter(|content| content.len() + chunk.len() <= FILE_BYTES_MAX);
        if let Some(content) = &mut content {
            content.extend_from_slice(&chunk);
        }
    }
    Ok(content)
}

/// Reads the only file of a form.
pub(super) async fn single_file(request: Request) -> Result<Vec<u8>, Refusal> {
    let read = async {
        let field = multipart(request)?.next_field().await.map_err(|error| broken(&error))?;
        let mut field = field.ok_or_else(|| Refusal::invalid("choose a file first"))?;
        read_file(&mut field).await?.ok_or_else(|| Refusal::invalid(too_long()))
    };
    let outcome = timeout(UPLOAD_TIMEOUT, read).await;
    outcome.unwrap_or_else(|_| Err(Refusal::invalid("the upload took too long")))
}

fn too_long() -> String {
    format!("a file has at most {} MiB", FILE_BYTES_MAX >> 20)
}

fn broken(error: &multer::Error) -> Refusal {
    Refusal::invalid(format!("cannot read the upload: {error}"))
}

impl Site {
    /// The pictures of an item's page, and the path of the first photo. Link previews show no SVG.
    pub(super) async fn gallery(
        &self,
        item: &Arc<Item>,
    ) -> Result<(Markup, Option<String>), Refusal> {
        let (owner, pictures) = pictures_of(self, item).await?;
        let url = |name| format!("/items/{owner}/pictures/{name}");
        let photo = pictures.iter().find(|it| it.format == Format::Jpeg).map(|it| url(it.full()));
        let markup = html! {
            div.gallery {
                @if pictures.is_empty() { (small(item)) }
                div.slides {
                    @for (number, picture) in (1..).zip(&pictures) {
                        a id=(format_args!("picture-{number}")) href=(url(picture.full())) {
                            img.picture src=(url(picture.full())) loading=[(number > 1).then_some("lazy")]
                                alt=(format_args!("{}, picture {number} of {}", item.name, pictures.len()));
                        }
                    }
                }
                @if pictures.len() > 1 {
                    nav aria-label="Pictures" {
                        @for (number, picture) in (1..).zip(&pictures) {
                            a href=(format_args!("#picture-{number}")) {
                                img.picture src=(url(picture.thumbnail())) alt=(format_args!("Picture {number}"));
                            }
                        }
                    }
                }
            }
        };
        Ok((markup, photo))
    }

    async fn receive(&self, item: &Item, request: Request) -> Result<(), Refusal> {
        let mut form = multipart(request)?;
        let (mut count, mut problems) = (0, Vec::new());
        while let Some(mut field) = form.next_field().await.map_err(|error| broken(&error))? {
            let name = field.file_name().unwrap_or_default().chars();
            let name: String = name.take(NAME_CHARS_MAX).collect();
            let content = read_file(&mut field).await?;
            if name.is_empty() {
                continue;
            }
            count += 1;
            let outcome = match content {
                _ if count > FILES_MAX => continue,
                Some(content) => self.add_upload(&item.seller, item.id, content).await,
                None => Err(Refusal::invalid(too_long())),
            };
            match outcome {
                Ok(()) => {}
                Err(Refusal::Invalid(why)) => problems.push(format!("not added: {name}: {why}")),
                // An earlier file was added, so the request has changed something.
                Err(Refusal::Unavailable(why)) if count > problems.len() + 1 => {
                    problems.push(format!("not added: {name}: {why}"));
                }
                Err(refusal) => return Err(refusal),
            }
        }
        if count == 0 {
            problems.push("choose a file first".to_owned());
        } else if count > FILES_MAX {
            problems.push(format!("not added: {} more files", count - FILES_MAX));
        }
        if problems.is_empty() {
            return Ok(());
        }
        Err(Refusal::invalid(problems.join("; ")))
    }
}

/// Returns the pictures to show for an item, and the item that has them: a variant without
/// pictures borrows those of the first variant with any.
async fn pictures_of(site: &Site, item: &Arc<Item>) -> Result<(u64, Vec<Picture>), Refusal> {
    let records = &site.shop.records;
    let own = records.get::<Gallery>(&item.id).await?.unwrap_or_default();
    if !own.pictures.is_empty() {
        return Ok((item.id, own.pictures));
    }
    let variants = site.shop.catalogue.variants(item).into_iter();
    let variants: Vec<u64> = variants.map(|it| it.id).filter(|id| *id != item.id).collect();
    let galleries = records.many::<Gallery>(variants.iter().map(Gallery::key).collect());
    let mut galleries = galleries.await?.into_iter();
    let found = galleries.find(|(_, gallery)| !gallery.pictures.is_empty());
    let found = found.and_then(|(key, gallery)| {
        let owner = variants.into_iter().find(|id| Gallery::key(id) == key)?;
        Some((owner, gallery.pictures))
    });
    Ok(found.unwrap_or((item.id, Vec::new())))
}

async fn picture_file(site: &Site, picture: &Picture, name: &str) -> Result<Response, PageError> {
    let content = site.services.pictures.get(&site.shop.records.store, name).await?;
    let kind = match picture.format {
        Format::Jpeg => "image/jpeg",
        Format::Svg => "image/svg+xml",
    };
    let Some(content) = content else {
        tracing::warn!(name, "a picture's file is missing: check --pictures");
        return Err(PageError::not_found());
    };
    Ok(([(header::CONTENT_TYPE, kind)], content).into_response())
}

async fn pictures_page(
    site: &Site,
    member: &Member,
    item: &Item,
    trouble: Option<&Refusal>,
) -> Page {
    let gallery = site.shop.records.get::<Gallery>(&item.id).await?;
    let (id, pictures) = (item.id, gallery.unwrap_or_default().pictures);
    let here = format!("/desk/items/{id}/pictures");
    let main = html! {
        h1 { "Pictures" }
        p { a dir="auto" href=(format_args!("/items/{id}")) { (item.name) } }
        ul.lines {
            @for (number, picture) in (1..).zip(&pictures) {
                li {
                    img.picture src=(format_args!("/items/{id}/pictures/{}", picture.thumbnail()))
                        alt=(format_args!("Picture {number}"));
                    div { @if number == 1 { p.quiet { "Shown in lists." } } }
                    form method="post" action=(format_args!("{here}/arrange")) {
                        @if number > 1 { button name="first" value=(picture.id) { "Use as the main picture" } }
                        button name="remove" value=(picture.id) { "Remove" }
                    }
                }
            }
        }
        section {
            form.goods method="post" action=(here) enctype="multipart/form-data" {
                label {
                    "Add pictures"
                    input type="file" name="pictures" accept="image/jpeg,image/png,image/webp" multiple required;
                }
                p.quiet {
                    "Up to " (PICTURES_MAX) " JPEG, PNG or WebP files, each with at most "
                    (FILE_BYTES_MAX >> 20) " MiB and " (PIXELS_MAX / 1_000_000) " megapixels. "
                    "The location and all other metadata are removed."
                }
                button.strong { "Upload" }
            }
        }
    };
    let frame = site.frame(&member.visitor()).await?;
    Ok(frame.page_with("Pictures", trouble, &main))
}
