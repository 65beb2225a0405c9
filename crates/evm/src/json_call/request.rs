//! Recognises the request of an `eth_call` without overrides. The hex strings are not decoded or checked yet. Anything unusual
//! is *declined* with `None`, which leaves the request to the general JSON-RPC parser in TypeScript.
use super::text::Text;

const ID_BYTES_MAX: usize = 128;
const BLOCK_BYTES_MAX: usize = 256;

/// A recognised request. Its slices hold JSON text.
pub struct Request<'a> {
    pub text: &'a [u8],
    pub id: &'a [u8],
    /// The block parameter, which is empty for `latest`. The TypeScript side decodes any other block, once for each head.
    pub block: &'a [u8],
    pub call: CallObject<'a>,
}

/// The first parameter of an `eth_call`. `text` is its whole JSON, and each optional field is the content of a string.
#[derive(Default)]
pub struct CallObject<'a> {
    pub text: &'a [u8],
    pub from: Option<&'a [u8]>,
    pub to: Option<&'a [u8]>,
    pub input: Option<&'a [u8]>,
    pub data: Option<&'a [u8]>,
    pub gas: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    pub gas_price: Option<&'a [u8]>,
    pub max_fee: Option<&'a [u8]>,
    pub max_tip: Option<&'a [u8]>,
    pub nonce: Option<&'a [u8]>,
    pub chain_id: Option<&'a [u8]>,
    /// True if the call has an access list. Only an empty list is accepted.
    pub has_access_list: bool,
}

impl<'a> Request<'a> {
    /// Parses one request. Returns `None` if it is not an `eth_call` of the accepted form.
    pub fn parse(text: &mut Text<'a>) -> Option<Self> {
        let mut version = None;
        let mut method = None;
        let mut id = None;
        let mut params = None;
        let (whole, ()) = text.spanned(|text| {
            text.object(|name, text| match name {
                b"jsonrpc" => set_once(&mut version, text.token(b"\"2.0\"")?),
                b"method" => set_once(&mut method, text.token(b"\"eth_call\"")?),
                b"id" => set_once(&mut id, text.spanned(parse_id)?.0),
                b"params" => set_once(&mut params, parse_params(text)?),
                _ => None,
            })
        })?;

        // All four members are required.
        version.and(method)?;
        let (call, block) = params?;
        Some(Self { text: whole, id: id.filter(|id| id.len() <= ID_BYTES_MAX)?, block, call })
    }
}

impl<'a> CallObject<'a> {
    fn parse(text: &mut Text<'a>) -> Option<Self> {
        let mut call = Self::default();
        let (whole, ()) = text.spanned(|text| text.object(|name, text| call.parse_field(name, text)))?;

        // Decline a contract creation, which has no recipient.
        call.to?;
        Some(Self { text: whole, ..call })
    }

    fn parse_field(&mut self, name: &[u8], text: &mut Text<'a>) -> Option<()> {
        let field = match name {
            b"from" => &mut self.from,
            b"to" => &mut self.to,
            b"input" => &mut self.input,
            b"data" => &mut self.data,
            b"gas" => &mut self.gas,
            b"value" => &mut self.value,
            b"gasPrice" => &mut self.gas_price,
            b"maxFeePerGas" => &mut self.max_fee,
            b"maxPriorityFeePerGas" => &mut self.max_tip,
            b"nonce" => &mut self.nonce,
            b"chainId" => &mut self.chain_id,
            // geth ignores the type of a call.
            b"type" => return text.string().map(drop),
            b"accessList" => {
                self.has_access_list = true;
                return text.token(b"[").and_then(|()| text.token(b"]"));
            }
            _ => return None,
        };

        // Treat a null as an absent field. Decline it if the field already has a value, which the null would remove.
        if field.is_none() && text.token(b"null").is_some() {
            return Some(());
        }
        set_once(field, text.string()?)
    }

    /// Returns true if the call pays for its gas, so that it sees the block's base fee.
    pub fn has_fees(&self) -> bool {
        [self.gas_price, self.max_fee].iter().flatten().any(|fee| *fee != b"0x0")
    }

    /// Returns the hex digits of the input, without `0x`. They are empty if the call has both `input` and `data`.
    pub fn input_digits(&self) -> &'a [u8] {
        self.input.xor(self.data).and_then(|hex| hex.get(2..)).unwrap_or_default()
    }
}

/// Parses the call object and the optional block. The block's text is empty if it is absent or `latest`.
fn parse_params<'a>(text: &mut Text<'a>) -> Option<(CallObject<'a>, &'a [u8])> {
    text.token(b"[")?;
    let call = CallObject::parse(text)?;

    let has_block = text.token(b",").is_some() && text.token(b"\"latest\"").is_none();
    let block = if has_block { text.spanned(parse_block)?.0 } else { &[] };
    text.token(b"]")?;
    (block.len() <= BLOCK_BYTES_MAX).then_some((call, block))
}

/// Consumes a block parameter, which is a string or an object of EIP-1898.
fn parse_block(text: &mut Text) -> Option<()> {
    let parse_string = |text: &mut Text| text.string().map(drop);
    if text.peek()? == b'"' {
        return parse_string(text);
    }

    text.object(|_, text| text.token(b"true").or_else(|| text.token(b"false")).or_else(|| parse_string(text)))
}

/// Consumes a request's id, which must be a string or a whole number without leading zeros. The response repeats its text
/// unchanged.
fn parse_id(text: &mut Text) -> Option<()> {
    if text.peek()? == b'"' {
        return text.string().map(drop);
    }
    matches!(text.digits(), [_] | [b'1'..=b'9', ..]).then_some(())
}

/// Stores the value of an object's member. Returns `None` if the member has occurred before.
fn set_once<T>(member: &mut Option<T>, value: T) -> Option<()> {
    member.replace(value).is_none().then_some(())
}
