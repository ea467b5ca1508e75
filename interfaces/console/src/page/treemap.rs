//! Divides a rectangle into nearly square tiles whose areas are proportional to their weights.
//!
//! The algorithm is from Bruls, Huizing and van Wijk, *Squarified Treemaps* (2000).

/// A rectangle. `x` and `y` locate its upper left corner.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Tile {
    pub x: f64,
    pub y: f64,
    pub width: f64,
    pub height: f64,
}

/// Divides the rectangle `free` into one tile for each weight, in the same order.
///
/// The weights must be positive, and should be in descending order.
pub fn tiles(weights: &[u64], mut free: Tile) -> Vec<Tile> {
    let scale = free.width * free.height / weights.iter().map(|weight| *weight as f64).sum::<f64>();
    let areas: Vec<f64> = weights.iter().map(|weight| *weight as f64 * scale).collect();

    let mut tiles = Vec::new();
    let mut rest = &areas[..];
    while !rest.is_empty() {
        // Lay a row along the shorter side. Add tiles to it as long as that makes them more square.
        let is_column = free.width >= free.height;
        let side = free.width.min(free.height).max(f64::EPSILON);
        // Returns true if adding one tile to a row of `count` tiles leaves it at least as square.
        let improves = |count: &usize| {
            worst_ratio(&rest[..=*count], side) <= worst_ratio(&rest[..*count], side)
        };
        let (row, later_areas) = rest.split_at(1 + (1..rest.len()).take_while(improves).count());

        let thickness = row.iter().sum::<f64>() / side;
        let mut offset = 0.0;
        for length in row.iter().map(|area| area / thickness) {
            tiles.push(if is_column {
                Tile { y: free.y + offset, width: thickness, height: length, ..free }
            } else {
                Tile { x: free.x + offset, width: length, height: thickness, ..free }
            });
            offset += length;
        }

        // Continue in the part of the rectangle that the row does not cover.
        free = if is_column {
            Tile { x: free.x + thickness, width: free.width - thickness, ..free }
        } else {
            Tile { y: free.y + thickness, height: free.height - thickness, ..free }
        };
        rest = later_areas;
    }

    tiles
}

/// Returns the worst aspect ratio among tiles with these areas, in a row of length `side`.
fn worst_ratio(row: &[f64], side: f64) -> f64 {
    // A tile's length is `area / thickness`, so its aspect ratio is `thickness² / area` or the
    // inverse.
    let thickness_squared = (row.iter().sum::<f64>() / side).powi(2);
    row.iter()
        .map(|area| (thickness_squared / area).max(area / thickness_squared))
        .fold(1.0, f64::max)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks the tiles' areas and shapes, with the example from the paper *Squarified Treemaps*.
    #[test]
    fn tiles_fill_the_rectangle_in_proportion_and_are_not_thin() {
        let weights = [6, 6, 4, 3, 2, 2, 1];
        let layout = tiles(&weights, Tile { x: 0.0, y: 0.0, width: 6.0, height: 4.0 });
        assert_eq!(layout[1], Tile { x: 0.0, y: 2.0, width: 3.0, height: 2.0 });

        // The weights add up to the rectangle's area, so each tile's area equals its weight.
        for (Tile { x, y, width, height }, weight) in layout.into_iter().zip(weights) {
            assert!(
                (width * height - weight as f64).abs() < 1e-9
                    && x + width < 6.001
                    && y + height < 4.001
            );
            assert!((width / height).max(height / width) < 3.0);
        }
    }
}
