/**
 * Compresses the parts of a frame on the feed, and the block data in a store. Production uses zstd at level
 * 1. Tests that simulate a cluster use the codec `stored`, which leaves the bytes uncompressed.
 */
export interface Compressor {
  readonly codec: 'zstd' | 'stored'
  compress(raw: Uint8Array): Uint8Array
  /**
   * Decompresses `bytes`.
   *
   * @throws Fault compress/damaged unless the result is exactly `rawLength` bytes long
   */
  decompress(codec: 'zstd' | 'stored', bytes: Uint8Array, rawLength: number): Uint8Array
}
