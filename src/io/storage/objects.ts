/** Whole files by name, as in S3. A name is `folder/file`. All methods throw Fault snapshot/storage. */
export interface Objects {
  /** For messages. It has no secrets. */
  readonly address: string
  list(folder: string): Promise<readonly Listed[]>
  /** The caller owns the bytes. */
  get(name: string): Promise<Uint8Array | undefined>
  /** Atomic and durable. It replaces an object of that name. */
  put(name: string, bytes: Uint8Array): Promise<void>
  /** Also succeeds where there is no such object. */
  remove(name: string): Promise<void>
}

export interface Listed {
  /** Without the folder. */
  readonly file: string
  readonly bytes: number
  /** Milliseconds since 1970, by the storage's own clock. */
  readonly writtenAtMs: number
}

/** Synchronous reads of objects on this machine. An object that cannot be read counts as absent. */
export interface ObjectFiles {
  /** Returns the number of bytes that were read. */
  read(name: string, offset: number, into: Uint8Array): number
  readAll(name: string): Uint8Array | undefined
}
