//! The legal pages, as visitors see them.

use std::sync::Arc;

use axum::extract::{Path, State};
use market_core::settings::{Legal, LegalPage, Settings};
use maud::{Markup, html};

use super::page_error::PageError;
use super::visitor::Visitor;
use super::{Page, Site};

pub(super) fn kind(slug: &str) -> Result<Legal, PageError> {
    let found = Legal::ALL.into_iter().find(|kind| kind.slug() == slug);
    found.ok_or_else(PageError::not_found)
}

pub(super) async fn show(
    State(site): State<Arc<Site>>,
    visitor: Visitor,
    Path(slug): Path<String>,
) -> Page {
    let kind = kind(&slug)?;
    let page = site.shop.records.get::<LegalPage>(&kind).await?;
    let page = page.filter(|page| !page.text.is_empty());
    let page = page.ok_or_else(PageError::not_found)?;
    let main = html! { article.prose { h1 { (kind.title()) } (prose(&page.text)) } };
    Ok(site.frame(&visitor).await?.page(kind.title(), &main))
}

/// Renders plain text: a blank line separates paragraphs, and `# ` starts a heading.
fn prose(text: &str) -> Markup {
    fn heading(line: &str) -> Option<&str> {
        line.strip_prefix('#')?.trim_start_matches('#').strip_prefix(' ')
    }
    let is_text = |line: &str| heading(line).is_none() && !line.trim().is_empty();
    let lines: Vec<&str> = text.lines().collect();
    html! {
        @for block in lines.chunk_by(|one, other| is_text(one) && is_text(other)) {
            @if let Some(heading) = heading(block[0]) {
                h2 dir="auto" { (heading) }
            } @else if is_text(block[0]) {
                p.text dir="auto" { (block.join("\n")) }
            }
        }
    }
}

/// The checkout's reference to the published policies. The links keep the form open.
pub(super) fn consent(settings: &Settings) -> Markup {
    let pages = settings.pages.iter().filter(|it| **it != Legal::Imprint);
    let pages: Vec<&Legal> = pages.collect();
    html! {
        @if !pages.is_empty() {
            p.quiet.small {
                "By ordering you accept: "
                @for (at, kind) in pages.iter().enumerate() {
                    @if at > 0 { ", " }
                    a href=(format_args!("/legal/{}", kind.slug())) target="_blank" { (kind.title()) }
                }
            }
        }
    }
}
