/**
 * Decodes the reason in revert data (Solidity's `Error(string)` and `Panic(uint256)`), with geth's or reth's messages.
 */
import { bigintFrom, equalBytes, toHex, utf8 } from '#base/lib/bytes.ts'
import { decodeUtf8Lossy } from '#base/lib/utf8-lossy.ts'

/** The selectors of `Error(string)` and `Panic(uint256)`. */
const ERROR = '0x08c379a0'
const PANIC = '0x4e487b71'

/** geth's description of each panic code, by the code in decimal. */
const PANICS: Record<string, string> = {
  '0': 'generic panic',
  '1': 'assert(false)',
  '17': 'arithmetic underflow or overflow',
  '18': 'division or modulo by zero',
  '33': 'enum overflow',
  '34': 'invalid encoded storage byte array accessed',
  '49': 'out-of-bounds array access; popping on an empty array',
  '50': 'out-of-bounds access of an array or bytesN',
  '65': 'out of memory',
  '81': 'uninitialized function',
}

/**
 * Returns geth's error message for a call that reverted with `output`: `execution reverted`, followed by the
 * reason if there is one.
 */
export function revertMessage(output: Uint8Array): string {
  const reason = revertReason(output)
  return reason === undefined ? 'execution reverted' : `execution reverted: ${reason}`
}

/**
 * Decodes the reason in revert data. Returns undefined unless the data is a well-formed `Error(string)` or
 * `Panic(uint256)`.
 */
export function revertReason(output: Uint8Array): string | undefined {
  const selector = toHex(output.subarray(0, 4))
  const body = output.subarray(4)
  if (selector === PANIC && body.length >= 32) {
    const code = bigintFrom(body.subarray(0, 32))
    return PANICS[String(code)] ?? `unknown panic code: 0x${code.toString(16)}`
  }
  return selector === ERROR && body.length >= 64 ? stringIn(body) : undefined
}

/** reth's description of each panic code, by the code in hex. */
const RETH_PANICS: Record<string, string> = {
  '00': 'generic/unspecified error',
  '01': 'assertion failed',
  '11': 'arithmetic underflow or overflow',
  '12': 'division or modulo by zero',
  '21': 'failed to convert value into enum type',
  '22': 'storage byte array incorrectly encoded',
  '31': 'called `.pop()` on an empty array',
  '32': 'array out-of-bounds access',
  '41': 'memory allocation error',
  '51': 'called an invalid internal function',
}

/**
 * Returns reth's message for a revert. reth also takes any other output that is valid UTF-8 as the reason.
 *
 * @param panics whose descriptions of panics it has
 */
export function rethRevertMessage(output: Uint8Array, panics: 'reth' | 'geth' = 'reth'): string {
  const selector = output.length >= 36 ? toHex(output.subarray(0, 4)) : undefined
  const body = output.subarray(4)
  if (selector === PANIC) {
    if (panics === 'geth') return revertMessage(output)

    const code = bigintFrom(body.subarray(0, 32)).toString(16)
    const known = RETH_PANICS[code.padStart(2, '0')]
    return `execution reverted: panic: ${known ?? 'unknown code'} (0x${code.padStart(known ? 2 : 0, '0')})`
  }

  const reason = selector === ERROR ? stringIn(body) : undefined
  if (reason !== undefined) return `execution reverted: ${(reason || '<empty>').replace(/^(revert: )+/, '')}`

  const text = decodeUtf8Lossy(output)
  return text !== '' && equalBytes(utf8(text), output) ? `execution reverted: ${text}` : 'execution reverted'
}

/** Decodes an ABI-encoded string. */
function stringIn(body: Uint8Array): string | undefined {
  const at = bigintFrom(body.subarray(0, 32))
  if (at + 32n > BigInt(body.length)) return undefined

  const length = bigintFrom(body.subarray(Number(at), Number(at) + 32))
  const from = Number(at) + 32
  if (BigInt(from) + length > BigInt(body.length)) return undefined
  return decodeUtf8Lossy(body.subarray(from, from + Number(length)))
}
