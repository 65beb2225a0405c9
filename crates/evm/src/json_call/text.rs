//! A cursor over a subset of JSON (RFC 8259), and geth's hex encodings. `None` means only that the text is not in that subset.
use revm::primitives::{hex, Address, Bytes, U256};

/// The text that has not been read.
pub struct Text<'a>(pub &'a [u8]);

impl<'a> Text<'a> {
    /// Skips whitespace, and returns the next byte.
    pub fn peek(&mut self) -> Option<u8> {
        while let [b' ' | b'\n' | b'\r' | b'\t', rest @ ..] = self.0 {
            self.0 = rest;
        }
        self.0.first().copied()
    }

    /// Takes exactly these bytes, or nothing.
    pub fn token(&mut self, token: &[u8]) -> Option<()> {
        self.peek()?;
        self.0 = self.0.strip_prefix(token)?;
        Some(())
    }

    /// Runs `parse`, and returns the text that it has taken together with its result.
    pub fn spanned<T>(&mut self, parse: impl FnOnce(&mut Self) -> Option<T>) -> Option<(&'a [u8], T)> {
        self.peek()?;
        let before = self.0;
        let value = parse(self)?;
        Some((&before[..before.len() - self.0.len()], value))
    }

    /// Takes a string of printable ASCII without escapes, and returns its content.
    pub fn string(&mut self) -> Option<&'a [u8]> {
        self.token(b"\"")?;
        let (content, rest) = self.0.split_at(count_plain(self.0));
        self.0 = rest.strip_prefix(b"\"")?;
        Some(content)
    }

    pub fn digits(&mut self) -> &'a [u8] {
        let (digits, rest) = self.0.split_at(self.0.iter().take_while(|byte| byte.is_ascii_digit()).count());
        self.0 = rest;
        digits
    }

    /// Takes an object with at least one member. `member` gets each name, and must take its value.
    pub fn object(&mut self, mut member: impl FnMut(&[u8], &mut Self) -> Option<()>) -> Option<()> {
        self.token(b"{")?;
        loop {
            let name = self.string()?;
            self.token(b":")?;
            member(name, self)?;
            if self.token(b",").is_none() {
                return self.token(b"}");
            }
        }
    }

    /// Takes an array with at least one element.
    pub fn list(&mut self, mut element: impl FnMut(&mut Self) -> Option<()>) -> Option<()> {
        self.token(b"[")?;
        loop {
            element(self)?;
            if self.token(b",").is_none() {
                return self.token(b"]");
            }
        }
    }
}

/// Counts the leading bytes that stand for themselves in a string.
fn count_plain(bytes: &[u8]) -> usize {
    const BLOCK: usize = 32;
    let is_plain = |byte: &u8| (b' '..=b'~').contains(byte) & (*byte != b'"') & (*byte != b'\\');

    // Check whole blocks without a branch for each byte, so that the compiler uses vector instructions.
    let is_plain_block = |block: &&[u8]| block.iter().fold(true, |all, byte| all & is_plain(byte));
    let skipped = BLOCK * bytes.chunks_exact(BLOCK).take_while(is_plain_block).count();
    skipped + bytes[skipped..].iter().take_while(|byte| is_plain(byte)).count()
}

pub fn decode_address(text: &[u8]) -> Option<Address> {
    hex::decode_to_array(with_prefix(text)?).ok().map(Address::new)
}

pub fn decode_bytes(text: &[u8]) -> Option<Bytes> {
    hex::decode(with_prefix(text)?).ok().map(Bytes::from)
}

/// Decodes a number, which has at least one digit and no leading zero.
pub fn decode_quantity<T: TryFrom<U256>>(text: &[u8]) -> Option<T> {
    let digits = text.strip_prefix(b"0x").filter(|digits| matches!(digits, [_] | [b'1'..=b'f', _, ..]) && digits.len() <= 64)?;

    let mut number = U256::ZERO;
    for digit in digits {
        number = number << 4 | U256::from(char::from(*digit).to_digit(16)?);
    }
    number.try_into().ok()
}

/// The decoder of hex skips an optional prefix, which geth requires.
fn with_prefix(text: &[u8]) -> Option<&[u8]> {
    text.starts_with(b"0x").then_some(text)
}
