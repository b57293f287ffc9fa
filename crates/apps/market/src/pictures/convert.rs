//! Validates an uploaded picture and encodes it again, as a full-size JPEG and a thumbnail.
//!
//! Only pixels are carried over. That removes all metadata, such as the GPS position, and whatever
//! else a file may hide. The EXIF orientation is applied first, and colours are converted to sRGB,
//! which browsers assume of a file without a profile.

use std::io::Cursor;

use image::codecs::jpeg::JpegEncoder;
use image::imageops::FilterType;
use image::metadata::Orientation;
use image::{
    DynamicImage, ImageDecoder as _, ImageError, ImageFormat, ImageReader, Limits, RgbImage,
};
use market_core::Refusal;
use moxcms::{ColorProfile, DataColorSpace, Layout, TransformOptions};

/// Bytes of an uploaded file.
pub(crate) const FILE_BYTES_MAX: usize = 16 << 20;

/// Pixels of an upload; a 64-megapixel phone camera has 64,144,128.
pub(crate) const PIXELS_MAX: u64 = 64_999_999;

/// Bytes of a decoded upload. Only pictures with 16 bits per channel reach it before [`PIXELS_MAX`].
pub(crate) const DECODED_BYTES_MAX: u64 = 256 << 20;

/// The longer side of the stored picture and of its thumbnail. Smaller uploads are not enlarged.
const FULL_SIDE: u32 = 1_600;
const THUMBNAIL_SIDE: u32 = 480;

const JPEG_QUALITY: u8 = 85;

/// The files of a picture.
#[derive(Debug)]
pub(crate) struct Files {
    pub(crate) full: Vec<u8>,
    pub(crate) thumbnail: Vec<u8>,
}

/// An upload's pixels, and the metadata that says how to show them.
struct Decoded {
    image: DynamicImage,
    orientation: Orientation,
    /// The ICC profile.
    profile: Option<Vec<u8>>,
}

/// Converts a JPEG, PNG or WebP file. Its content decides the format, not its name or media type.
pub(crate) fn convert(file: &[u8]) -> Result<Files, Refusal> {
    let Decoded { mut image, orientation, profile } = decode(file)?;
    if image.color().has_alpha() {
        // Before resizing, or the colours of transparent pixels would bleed into the edges.
        image = on_white(image);
    }
    let full = shrink(image, FULL_SIDE).into_rgb8();
    // Viewers also show a picture whose profile is damaged.
    let converted = profile.and_then(|profile| in_srgb(&full, &profile));
    let mut full = DynamicImage::from(converted.unwrap_or(full));
    full.apply_orientation(orientation);
    Ok(Files { full: encode(&full), thumbnail: encode(&shrink(full, THUMBNAIL_SIDE)) })
}

pub(crate) fn damaged() -> Refusal {
    Refusal::invalid("the picture is damaged or incomplete")
}

fn decode(file: &[u8]) -> Result<Decoded, Refusal> {
    let too_large = || Refusal::invalid("the picture needs too much memory: scale it down");
    let failed = |error| match error {
        ImageError::Limits(_) => too_large(),
        ImageError::Unsupported(_) => unsupported(),
        _ => damaged(),
    };
    let mut reader = ImageReader::with_format(Cursor::new(file), format(file)?);
    let mut limits = Limits::default();
    limits.max_alloc = Some(DECODED_BYTES_MAX);
    reader.limits(limits);
    let mut decoder = reader.into_decoder().map_err(failed)?;
    let (width, height) = decoder.dimensions();
    if u64::from(width) * u64::from(height) > PIXELS_MAX {
        let most = PIXELS_MAX / 1_000_000;
        return Err(Refusal::invalid(format!(
            "the picture has {width} \u{d7} {height} pixels, and the limit is {most} megapixels"
        )));
    }
    if width == 0 || height == 0 {
        return Err(damaged());
    }
    if decoder.total_bytes() > DECODED_BYTES_MAX {
        return Err(too_large());
    }
    // Viewers also show a picture whose EXIF data is damaged.
    let exif = decoder.exif_metadata().ok().flatten().unwrap_or_default();
    // Some programs write JPEG's prefix into WebP files too.
    let orientation = Orientation::from_exif_chunk(exif.strip_prefix(b"Exif\0\0").unwrap_or(&exif));
    let orientation = orientation.unwrap_or(Orientation::NoTransforms);
    let profile = decoder.icc_profile().ok().flatten();
    let image = DynamicImage::from_decoder(decoder).map_err(failed)?;
    Ok(Decoded { image, orientation, profile })
}

/// Converts pixels from an RGB profile. Other profiles do not describe them: the decoder has
/// already turned CMYK into RGB.
fn in_srgb(image: &RgbImage, profile: &[u8]) -> Option<RgbImage> {
    let source = ColorProfile::new_from_slice(profile).ok();
    let source = source.filter(|it| it.color_space == DataColorSpace::Rgb)?;
    let (target, options) = (ColorProfile::new_srgb(), TransformOptions::default());
    let transform =
        source.create_transform_8bit(Layout::Rgb, &target, Layout::Rgb, options).ok()?;
    let mut converted = RgbImage::new(image.width(), image.height());
    transform.transform(image.as_raw(), &mut converted).ok()?;
    Some(converted)
}

fn format(file: &[u8]) -> Result<ImageFormat, Refusal> {
    match image::guess_format(file) {
        Ok(ImageFormat::Jpeg) if !is_whole_jpeg(file) => Err(damaged()),
        Ok(format @ (ImageFormat::Jpeg | ImageFormat::Png | ImageFormat::WebP)) => Ok(format),
        _ if file.is_empty() => Err(Refusal::invalid("the file is empty")),
        _ if matches!(file.get(4..12), Some(b"ftypheic" | b"ftypheix" | b"ftypmif1")) => {
            Err(Refusal::invalid("HEIC is not supported: export the picture as JPEG"))
        }
        _ => Err(unsupported()),
    }
}

fn unsupported() -> Refusal {
    Refusal::invalid("this is not a supported JPEG, PNG or WebP picture")
}

/// Returns whether an end-of-image marker follows the first scan. The decoder would fill the rest of
/// a truncated file with grey. Segments before the scan are skipped, as they can embed a preview.
fn is_whole_jpeg(file: &[u8]) -> bool {
    let mut rest = file.get(2..).unwrap_or_default();
    loop {
        let skipped = match rest {
            [0xff, 0xda, scans @ ..] => return scans.windows(2).any(|it| it == [0xff, 0xd9]),
            [0xff, 0xc0..=0xfe, high, low, ..] => {
                2 + usize::from(u16::from_be_bytes([*high, *low]))
            }
            // Padding between segments.
            [_, ..] => 1,
            [] => return false,
        };
        rest = rest.get(skipped..).unwrap_or_default();
    }
}

/// Blends a picture onto white, because JPEG has no transparency.
fn on_white(image: DynamicImage) -> DynamicImage {
    let mut image = image.into_rgba8();
    for [red, green, blue, alpha] in image.as_chunks_mut::<4>().0 {
        for channel in [red, green, blue] {
            let ink = u16::from(u8::MAX - *channel) * u16::from(*alpha) / 255;
            *channel = u8::MAX - u8::try_from(ink).unwrap_or(u8::MAX);
        }
        *alpha = u8::MAX;
    }
    image.into()
}

fn shrink(mut image: DynamicImage, side: u32) -> DynamicImage {
    let longer = image.width().max(image.height());
    if longer <= side {
        return image;
    }
    if longer > 2 * side {
        // A box filter first: the better filter takes 16 bytes per pixel, and far more time.
        image = image.thumbnail(2 * side, 2 * side);
    }
    image.resize(side, side, FilterType::CatmullRom)
}

fn encode(image: &DynamicImage) -> Vec<u8> {
    let mut file = Vec::new();
    let encoded = image.write_with_encoder(JpegEncoder::new_with_quality(&mut file, JPEG_QUALITY));
    encoded.expect("JPEG can hold an RGB picture of this size, and a vector takes all bytes");
    file
}

#[cfg(test)]
mod tests {
    use image::codecs::png::PngEncoder;
    use image::codecs::webp::WebPEncoder;
    use image::{ImageEncoder as _, Rgba, RgbaImage};

    use super::*;

    fn sample(format: ImageFormat, width: u32, height: u32) -> Vec<u8> {
        let half_clear = |x, _| Rgba([200, 0, 0, if x < width / 2 { 0 } else { 255 }]);
        let image = DynamicImage::from(RgbaImage::from_fn(width, height, half_clear));
        let mut file = Cursor::new(Vec::new());
        image.write_to(&mut file, format).unwrap();
        file.into_inner()
    }

    #[test]
    fn pictures_shrink_without_distortion_and_transparency_becomes_white() {
        for (format, size, full, thumbnail) in [
            (ImageFormat::Png, (3_400, 34), (1_600, 16), (480, 5)),
            (ImageFormat::Png, (4_000, 1), (1_600, 1), (480, 1)),
            (ImageFormat::WebP, (64, 48), (64, 48), (64, 48)),
        ] {
            let files = convert(&sample(format, size.0, size.1)).unwrap();
            for (file, (width, height)) in [(files.full, full), (files.thumbnail, thumbnail)] {
                let image = image::load_from_memory(&file).unwrap().into_rgb8();
                assert_eq!(image.dimensions(), (width, height));
                assert!(image[(0, 0)].0.iter().all(|channel| *channel > 250));
                assert!(image[(width - 1, 0)].0[1] < 10);
            }
        }
    }

    #[track_caller]
    fn assert_colour(file: &[u8], expected: [u8; 3]) {
        let files = convert(file).unwrap();
        for file in [files.full, files.thumbnail] {
            let found = image::load_from_memory(&file).unwrap().into_rgb8()[(4, 4)].0;
            assert!(found.iter().zip(expected).all(|(it, to)| it.abs_diff(to) <= 4), "{found:?}");
        }
    }

    #[test]
    fn colours_are_converted_to_srgb_unless_the_profile_is_unusable() {
        // As Little CMS converts it. One step of the stored red is five in sRGB.
        let (stored, shown) = ([69, 149, 186], [16, 151, 190]);
        assert_colour(include_bytes!("../../tests/testdata/display-p3.jpg"), shown);
        let display_p3 = ColorProfile::new_display_p3().encode().unwrap();
        for (profile, expected) in [
            (display_p3[..100].to_vec(), stored),
            (display_p3, shown),
            (ColorProfile::new_srgb().encode().unwrap(), stored),
            (ColorProfile::new_gray_with_gamma(1.0).encode().unwrap(), stored),
        ] {
            let image = DynamicImage::from(RgbImage::from_pixel(8, 8, stored.into()));
            let (mut png, mut webp) = (Vec::new(), Vec::new());
            let mut encoder = PngEncoder::new(&mut png);
            encoder.set_icc_profile(profile.clone()).unwrap();
            image.write_with_encoder(encoder).unwrap();
            let mut encoder = WebPEncoder::new_lossless(&mut webp);
            encoder.set_icc_profile(profile).unwrap();
            image.write_with_encoder(encoder).unwrap();
            assert_colour(&png, expected);
            assert_colour(&webp, expected);
        }
    }

    #[test]
    fn truncated_files_are_refused_and_corrupt_ones_cause_no_panic() {
        for format in [ImageFormat::Jpeg, ImageFormat::Png, ImageFormat::WebP] {
            let file = sample(format, 16, 8);
            // The last bytes of PNG and WebP files hold no pixels.
            for end in 0..file.len() - 24 {
                convert(&file[..end]).unwrap_err();
            }
            for at in 0..file.len() {
                let mut corrupt = file.clone();
                corrupt[at] ^= 1;
                if let Ok(files) = convert(&corrupt) {
                    image::load_from_memory(&files.thumbnail).unwrap();
                }
            }
        }
    }
}
