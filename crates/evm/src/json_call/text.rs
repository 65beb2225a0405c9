//! A cursor over a subset of JSON (RFC 8259), and decoders for geth's hex encodings. A result of `None` means that the text is
//! outside that subset, not necessarily that it is invalid.
use revm::primitives::{Address, Bytes, U256, hex};

/// A cursor, which holds the text that has not been read yet.
pub struct Text<'a>(pub &'a [u8]);

impl<'a> Text<'a> {
    /// Skips whitespace, and returns the next byte.
    pub fn peek(&mut self) -> Option<u8> {
        while let [b' ' | b'\n' | b'\r' | b'\t', rest @ ..] = self.0 {
            self.0 = rest;
        }
        self.0.first().copied()
    }

    /// Skips whitespace, and consumes `token` if it comes next. Returns `None` if it does not.
    pub fn token(&mut self, token: &[u8]) -> Option<()> {
        self.peek()?;
        self.0 = self.0.strip_prefix(token)?;
        Some(())
    }

    /// Runs `parse`, and returns the text that it has consumed together with its result.
    pub fn spanned<T>(&mut self, parse: impl FnOnce(&mut Self) -> Option<T>) -> Option<(&'a [u8], T)> {
        self.peek()?;
        let before = self.0;
        let value = parse(self)?;
        Some((&before[..before.len() - self.0.len()], value))
    }

    /// Consumes a string of printable ASCII without escapes, and returns its content.
    pub fn string(&mut self) -> Option<&'a [u8]> {
        self.token(b"\"")?;
        let (content, rest) = self.0.split_at(count_plain(self.0));
        self.0 = rest.strip_prefix(b"\"")?;
        Some(content)
    }

    /// Consumes any decimal digits, and returns them.
    pub fn digits(&mut self) -> &'a [u8] {
        let (digits, rest) = self.0.split_at(self.0.iter().take_while(|byte| byte.is_ascii_digit()).count());
        self.0 = rest;
        digits
    }

    /// Consumes an object with at least one member. `member` is called with each name, and must consume its value.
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

    /// Consumes an array with at least one element. `element` must consume each of them.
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

/// Counts the leading bytes that are printable ASCII and need no escape in a JSON string.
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
    let digits = text.strip_prefix(b"0x")?;
    let is_canonical = matches!(digits, [_] | [b'1'..=b'f', _, ..]);
    if !is_canonical || digits.len() > 64 {
        return None;
    }

    let mut number = U256::ZERO;
    for digit in digits {
        number = number << 4 | U256::from(char::from(*digit).to_digit(16)?);
    }
    number.try_into().ok()
}

/// Returns the text if it begins with `0x`. geth requires that prefix, whereas the `hex` crate treats it as optional.
fn with_prefix(text: &[u8]) -> Option<&[u8]> {
    text.starts_with(b"0x").then_some(text)
}
