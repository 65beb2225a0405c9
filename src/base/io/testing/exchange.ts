/**
 * The client side of one HTTP request. The client reads the response at its own pace and may continue in
 * another protocol after an upgrade.
 */
export interface HttpExchange {
  readonly status: number
  readonly headers: Readonly<Record<string, string | undefined>>
  /**
   * Reads the next bytes, or undefined at the end. One call at a time. Rejects if the response is aborted.
   */
  read(): Promise<Uint8Array | undefined>
  /** Sends bytes on an upgraded connection. */
  send(bytes: Uint8Array): void
  /** Closes the connection immediately. */
  disconnect(): void
}

export interface ExchangeRequest {
  readonly method?: string
  readonly target?: string
  readonly headers?: Readonly<Record<string, string>>
}
