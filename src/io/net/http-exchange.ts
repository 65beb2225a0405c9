/** One request whose client reads the answer at its own pace, and may go on in another protocol. */
export interface HttpExchange {
  readonly status: number
  readonly headers: Readonly<Record<string, string | undefined>>
  /** The next bytes, undefined at the end. One call at a time. Rejects where the answer breaks off. */
  read(): Promise<Uint8Array | undefined>
  /** After an upgrade. */
  send(bytes: Uint8Array): void
  /** Ends the connection at once. */
  leave(): void
}

export interface ExchangeRequest {
  readonly method?: string
  readonly target?: string
  readonly headers?: Readonly<Record<string, string>>
}
