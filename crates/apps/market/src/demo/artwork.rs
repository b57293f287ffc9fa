//! The drawings of the demo's items.

/// The beginning of an item's name, and its drawing.
const DRAWINGS: [(&str, &str); 27] = [
    ("Desk lamp", include_str!("artwork/desk-lamp.svg")),
    ("Reading light", include_str!("artwork/reading-light.svg")),
    ("Wireless headphones", include_str!("artwork/headphones.svg")),
    ("Portable radio", include_str!("artwork/radio.svg")),
    ("USB-C charger", include_str!("artwork/charger.svg")),
    ("Mechanical keyboard", include_str!("artwork/keyboard.svg")),
    ("Torch", include_str!("artwork/torch.svg")),
    ("Kitchen scales", include_str!("artwork/scales.svg")),
    ("Wool jumper", include_str!("artwork/jumper.svg")),
    ("Linen shirt", include_str!("artwork/shirt.svg")),
    ("Rain jacket", include_str!("artwork/rain-jacket.svg")),
    ("Canvas sneakers", include_str!("artwork/sneakers.svg")),
    ("Scarf", include_str!("artwork/scarf.svg")),
    ("Thick socks", include_str!("artwork/socks.svg")),
    ("Leather belt", include_str!("artwork/belt.svg")),
    ("Notebook", include_str!("artwork/notebook.svg")),
    ("Fountain pen", include_str!("artwork/fountain-pen.svg")),
    ("Chess set", include_str!("artwork/chess-set.svg")),
    ("Atlas", include_str!("artwork/atlas.svg")),
    ("Jigsaw puzzle", include_str!("artwork/jigsaw.svg")),
    ("Wall calendar", include_str!("artwork/calendar.svg")),
    ("Cast iron pan", include_str!("artwork/pan.svg")),
    ("Chef's knife", include_str!("artwork/knife.svg")),
    ("Tea pot", include_str!("artwork/tea-pot.svg")),
    ("Olive oil", include_str!("artwork/olive-oil.svg")),
    ("Coffee grinder", include_str!("artwork/coffee-grinder.svg")),
    ("Caf\u{e9} cups", include_str!("artwork/cups.svg")),
];

/// Returns the SVG drawing of a demo item.
pub(super) fn of(item: &str) -> Option<&'static str> {
    let found = DRAWINGS.iter().find(|(name, _)| item.starts_with(name));
    found.map(|(_, drawing)| *drawing)
}
