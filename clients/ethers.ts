/** An ethers 6 provider whose subscriptions survive the loss of a gateway (see README.md). */
import {
  type JsonRpcApiProviderOptions,
  Log,
  type Networkish,
  type ProviderEvent,
  SocketProvider,
} from 'ethers'
import { Connection, type ConnectionOptions, type RpcResponse } from './connection.ts'

export interface DroverProviderOptions extends ConnectionOptions, JsonRpcApiProviderOptions {
  /** Called for each log that a reorg removes, once per matching filter. ethers itself drops such logs. */
  readonly onRemovedLog?: (log: Log) => void
}

/**
 * A replacement for `WebSocketProvider`. It connects immediately and reconnects until `destroy()`. It emits a
 * `GapError` on the `error` event if a subscription could not be resumed.
 */
export class DroverProvider extends SocketProvider {
  readonly #connection: Connection
  readonly #onRemovedLog: DroverProviderOptions['onRemovedLog']
  #lastEmit: Promise<unknown> = Promise.resolve()

  /** @param urls gateways of one cluster, tried round-robin */
  constructor(urls: string | readonly string[], network?: Networkish, options?: DroverProviderOptions) {
    super(network, options)
    this.#connection = new Connection(urls, options)
    this.#onRemovedLog = options?.onRemovedLog
    this._start()
  }

  override async _write(message: string): Promise<void> {
    const { id, method, params } = JSON.parse(message) as { id: number; method: string; params: unknown[] }
    await this._processMessage(JSON.stringify({ ...(await this.#handle(method, params)), id }))
  }

  /**
   * Emits logs sequentially: ethers calls listeners asynchronously, and a removal must not overtake its log.
   */
  override emit(event: ProviderEvent, ...args: unknown[]): Promise<boolean> {
    const [log] = args
    if (!(log instanceof Log)) return super.emit(event, ...args)
    const emitted = this.#lastEmit.then(() => {
      if (log.removed) this.#onRemovedLog?.(log)
      return super.emit(event, ...args)
    })
    this.#lastEmit = emitted.catch((error: unknown) => super.emit('error', error))
    return emitted
  }

  override destroy(): void {
    super.destroy()
    this.#connection.close()
  }

  #handle(method: string, params: readonly unknown[]): Promise<RpcResponse> | RpcResponse {
    if (method === 'eth_unsubscribe') return { result: this.#connection.unsubscribe(params[0] as string) }
    if (method !== 'eth_subscribe') return this.#connection.request(method, params)
    const subscription = this.#connection.subscribe(params, {
      onEvent: (result) => {
        void this._processMessage(
          JSON.stringify({ method: 'eth_subscription', params: { subscription, result } }),
        )
      },
      onError: (error) => void this.emit('error', error),
    })
    return { result: subscription }
  }
}
