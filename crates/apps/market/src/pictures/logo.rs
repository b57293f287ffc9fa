//! Stores the shop's logo, like a picture of an item.

use market_core::picture::{Format, prepare_logo, set_logo};
use market_core::{Refusal, Transaction};

use super::{blocking, convert, new_picture};
use crate::site::Site;

impl Site {
    /// Replaces the logo with an uploaded file, or removes it.
    pub(crate) async fn set_logo(&self, upload: Option<Vec<u8>>) -> Result<(), Refusal> {
        let (shop, pictures) = (&self.shop, &self.services.pictures);
        let mut logo = None;
        if let Some(upload) = upload {
            let work = move || (new_picture(&upload, Format::Jpeg), convert::convert(&upload));
            let converted = blocking(&pictures.conversions, work).await;
            let (picture, files) = converted.map_err(|_| convert::damaged())?;
            let (files, new) = (files?, picture.clone());
            let rule = move |txn: &mut Transaction<'_>| {
                prepare_logo(txn, &new);
                Ok(())
            };
            shop.counter.run(rule).await?;
            pictures.put(&shop.records.store, picture.full(), files.full).await?;
            pictures.put(&shop.records.store, picture.thumbnail(), files.thumbnail).await?;
            logo = Some(picture);
        }
        shop.counter.run(move |txn| set_logo(txn, logo.as_ref())).await?;
        shop.catalogue.follow().await
    }
}
