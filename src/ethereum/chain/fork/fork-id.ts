/** The fork id: four bytes that identify a chain and its active forks (EIP-2124, EIP-6122). */
import { type Hex, toHex } from '#base/lib/bytes.ts'
import type { Schedule } from './rules.ts'

/**
 * Computes the four-byte fork hash at `timestamp` (seconds), as hex. All forks by block number are treated as
 * active.
 */
export function forkId(
  genesis: { readonly hash: Uint8Array; readonly timestamp: number },
  { blocks, times }: Schedule,
  timestamp: number,
): Hex {
  const passed = [
    ...blocks.filter((number) => number > 0),
    ...new Set(times.map(({ at }) => at).filter((at) => at > genesis.timestamp && at <= timestamp)),
  ]

  let sum = crc32(genesis.hash, 0)
  for (const at of passed) sum = crc32(eightBytes(at), sum)
  return toHex(fourBytes(sum))
}

/** Computes the fork hash that follows `before` once forks have activated at the given times. */
export function forkIdAfter(before: string, times: readonly number[]): Hex {
  return toHex(fourBytes(times.reduce((sum, at) => crc32(eightBytes(at), sum), Number(before))))
}

const POLYNOMIAL = 0xed_b8_83_20

/**
 * CRC-32 (IEEE 802.3), continued from `before`. It has no lookup table, because the input is short and rare.
 */
function crc32(bytes: Uint8Array, before: number): number {
  let sum = ~before
  for (const byte of bytes) {
    sum ^= byte
    for (let bit = 0; bit < 8; bit++) sum = (sum >>> 1) ^ (sum & 1 ? POLYNOMIAL : 0)
  }
  return ~sum >>> 0
}

function eightBytes(number: number): Uint8Array {
  const out = new Uint8Array(8)
  new DataView(out.buffer).setBigUint64(0, BigInt(number))
  return out
}

function fourBytes(number: number): Uint8Array {
  const out = new Uint8Array(4)
  new DataView(out.buffer).setUint32(0, number)
  return out
}
