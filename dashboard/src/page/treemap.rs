//! Divides a rectangle into tiles whose areas are in proportion to their weights, and that are close to squares.
//!
//! The method is that of Bruls, Huizing and van Wijk, *Squarified Treemaps* (2000).

/// A rectangle, from its upper left corner.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Tile {
    pub x: f64,
    pub y: f64,
    pub width: f64,
    pub height: f64,
}

/// Returns one tile for each weight, in the same order. Weights must be above zero, and should fall.
pub fn tiles(weights: &[u64], mut free: Tile) -> Vec<Tile> {
    let scale = free.width * free.height / weights.iter().map(|weight| *weight as f64).sum::<f64>();
    let areas: Vec<f64> = weights.iter().map(|weight| *weight as f64 * scale).collect();
    let (mut tiles, mut rest) = (Vec::new(), &areas[..]);
    while !rest.is_empty() {
        // A row runs along the shorter side, and grows for as long as its tiles get closer to squares.
        let (is_column, side) = (free.width >= free.height, free.width.min(free.height).max(f64::EPSILON));
        let improves = |count: &usize| worst_ratio(&rest[..=*count], side) <= worst_ratio(&rest[..*count], side);
        let (row, later) = rest.split_at(1 + (1..rest.len()).take_while(improves).count());
        let (depth, mut along) = (row.iter().sum::<f64>() / side, 0.0);
        for length in row.iter().map(|area| area / depth) {
            tiles.push(match is_column {
                true => Tile { y: free.y + along, width: depth, height: length, ..free },
                false => Tile { x: free.x + along, width: length, height: depth, ..free },
            });
            along += length;
        }
        free = match is_column {
            true => Tile { x: free.x + depth, width: free.width - depth, ..free },
            false => Tile { y: free.y + depth, height: free.height - depth, ..free },
        };
        rest = later;
    }
    tiles
}

/// Returns the highest ratio of the sides of a tile, in a row of this length.
fn worst_ratio(row: &[f64], side: f64) -> f64 {
    let square = (row.iter().sum::<f64>() / side).powi(2);
    row.iter().map(|area| (square / area).max(area / square)).fold(1.0, f64::max)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example of the paper.
    #[test]
    fn tiles_fill_the_rectangle_in_proportion_and_are_not_thin() {
        let weights = [6, 6, 4, 3, 2, 2, 1];
        let found = tiles(&weights, Tile { x: 0.0, y: 0.0, width: 6.0, height: 4.0 });
        assert_eq!(found[1], Tile { x: 0.0, y: 2.0, width: 3.0, height: 2.0 });
        for (Tile { x, y, width, height }, weight) in found.into_iter().zip(weights) {
            assert!((width * height - weight as f64).abs() < 1e-9 && x + width < 6.001 && y + height < 4.001);
            assert!((width / height).max(height / width) < 3.0);
        }
    }
}
