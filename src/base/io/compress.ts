/** Compression of frame sections: zstd level 1 in production, no compression (`stored`) in the simulation. */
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
