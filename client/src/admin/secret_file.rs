//! The file format of the secret from which a cluster derives the secrets of access keys.

use dfs_core::wire::metadata::KeySecret;

/// Returns a line of 64 hexadecimal digits.
#[must_use]
pub fn encode(secret: &KeySecret) -> String {
    secret.0.map(|byte| format!("{byte:02x}")).concat() + "\n"
}

/// Parses 64 hexadecimal digits. Returns `None` for any other text.
#[must_use]
pub fn decode(text: &str) -> Option<KeySecret> {
    let digits: Vec<u32> = text.chars().map(|digit| digit.to_digit(16)).collect::<Option<_>>()?;
    let digits: [u32; 64] = digits.try_into().ok()?;
    Some(KeySecret(std::array::from_fn(|index| {
        (digits[2 * index] * 16 + digits[2 * index + 1]) as u8
    })))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_read_as_it_was_written() {
        let secret = KeySecret(std::array::from_fn(|index| index as u8 * 8));
        let text = encode(&secret);
        assert_eq!(decode(text.trim()), Some(secret));

        // The bad texts are empty, one digit short, too long, and not hexadecimal.
        for bad in ["", &text[1..64], &text.trim().repeat(2), &text.trim().replace('8', "g")] {
            assert_eq!(decode(bad), None, "{bad}");
        }
    }
}
