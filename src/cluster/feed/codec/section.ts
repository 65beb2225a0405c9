/**
 * Packs and unpacks the sections of a frame, such as its transactions, its receipts and its delta. Each
 * section is compressed and hashed separately, so a reader decompresses only the sections that it needs.
 */
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { equalBytes } from '#base/lib/bytes.ts'
import { malformed } from './convert.ts'
import type { Section } from './gen/drover/feed/v1/feed_pb.js'

/**
 * The subset of the `Compressor` in base/io/compress.ts that the codec needs. The codec must not import that file
 * itself.
 */
export interface Compressor {
  readonly codec: 'zstd' | 'stored'
  compress(raw: Uint8Array): Uint8Array
  /** Decompresses `bytes`. @throws if the result is not exactly `rawLength` bytes long */
  decompress(codec: 'zstd' | 'stored', bytes: Uint8Array, rawLength: number): Uint8Array
}

/**
 * Maximum size of a decompressed section. At 4 gas for the cheapest byte of calldata, 1 GiB takes over four
 * billion gas to fill. The limit is not configurable, because every reader of a feed must accept the same
 * frames.
 */
export const SECTION_BYTES_MAX = 1024 * 1024 * 1024

/** Compresses a section, and records the length and digest of its uncompressed bytes. */
export function packSection(raw: Uint8Array, compressor: Compressor): Omit<Section, '$typeName'> {
  return {
    codec: compressor.codec,
    rawLength: raw.length,
    digest: keccak256(raw),
    data: compressor.compress(raw),
  }
}

/**
 * `check`: compare the section's own digest. `covered`: skip it, because the digest of the whole frame was
 * already checked.
 */
export type DigestMode = 'check' | 'covered'

/**
 * Decompresses a section and, if `digests` is `check`, verifies its digest.
 *
 * @throws Fault codec/malformed, and errors from the compressor
 */
export function openSection(
  section: Section | undefined,
  what: string,
  compressor: Compressor,
  digests: DigestMode,
): Uint8Array {
  if (section === undefined) throw malformed(`the frame has no section for ${what}`)

  const { codec, rawLength } = section
  if (codec !== 'zstd' && codec !== 'stored')
    throw malformed(`the ${what} are compressed with "${codec}", an unknown codec`)
  if (rawLength > SECTION_BYTES_MAX)
    throw malformed(`the ${what} have ${rawLength} bytes, more than the limit of ${SECTION_BYTES_MAX}`)

  const raw = compressor.decompress(codec, section.data, rawLength)
  if (digests === 'check' && !equalBytes(keccak256(raw), section.digest))
    throw malformed(`the ${what} do not have the digest in the frame`)
  return raw
}
