//! Detects shared secrets that are valid base64, but consist of words instead of random bytes.
//!
//! A small model of English gives the text a probability, which is compared with that of random
//! characters. Whatever the model, at most one random text in 2^n is 2^n times as likely under it.
//! So false alarms are rare, but a password that looks random passes.

/// The threshold for a warning, at which at most one random secret in 16 million triggers it.
///
/// A lower one would warn about good secrets more often, and a higher one would miss more
/// passwords.
const EVIDENCE_BITS: f64 = 24.0;

/// The frequencies of the letters a to z in English, per 1,000 letters.
const LETTERS: [u8; 26] = [
    80, 16, 32, 40, 120, 22, 20, 48, 72, 3, 8, 40, 26, 68, 74, 22, 2, 62, 65, 88, 29, 11, 20, 4,
    19, 2,
];

/// A class of characters. The model predicts each class from the previous one.
#[derive(Clone, Copy)]
enum Class {
    Lower,
    Upper,
    Digit,
    Separator,
}

/// Returns the probability of each class after this one, in the order of [`Class`].
fn successors(class: Class) -> [f64; 4] {
    match class {
        Class::Lower => [0.78, 0.10, 0.03, 0.09],
        Class::Upper => [0.42, 0.46, 0.03, 0.09],
        Class::Digit => [0.12, 0.12, 0.64, 0.12],
        Class::Separator => [0.50, 0.35, 0.10, 0.05],
    }
}

/// Returns whether this base64 text probably consists of words.
pub(super) fn are_likely(text: &str) -> bool {
    let letter = |index: u8| f64::from(LETTERS[usize::from(index)]) / 1_000.0;

    let mut previous = Class::Separator;
    let mut bits = 0.0;
    for byte in text.trim_end_matches('=').bytes() {
        let (class, share_of_class) = match byte {
            b'a'..=b'z' => (Class::Lower, letter(byte - b'a')),
            b'A'..=b'Z' => (Class::Upper, letter(byte - b'A')),
            b'0'..=b'9' => (Class::Digit, 0.1),
            // Each base64 alphabet has two characters that are not alphanumeric.
            _ => (Class::Separator, 0.5),
        };

        // In random base64, every character has a probability of 1/64.
        let probability = successors(previous)[class as usize] * share_of_class;
        bits += (probability * 64.0).log2();
        previous = class;
    }

    bits > EVIDENCE_BITS
}
