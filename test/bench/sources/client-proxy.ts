/**
 * An IPC proxy between a master and its node. It decides what the node seems to offer, and can hide a new head until
 * the node has finished importing it. It edits messages as text, so batches and connections reach the node as the
 * master has made them.
 */
import { once } from 'node:events'
import { connect, createServer, type Server, type Socket } from 'node:net'
import { createInterface } from 'node:readline'
import { toHex } from '#test/e2e/geth/devnet.ts'

/** Notifications and configs are shorter than this. Longer messages are not searched. */
const EDITED_CHARACTERS_MAX = 20_000

export interface Offer {
  /** Keys that are added to the node's chain config. */
  readonly config?: object
  /** Methods that the node seems to lack. */
  readonly withheld?: readonly string[]
  /** Whether the address of the node's P2P port is removed from `admin_nodeInfo`. */
  readonly hidesPeerPort?: boolean
}

export class ClientProxy {
  readonly #server: Server
  readonly #offer: Offer
  #held: { readonly head: number; readonly notifications: (() => void)[] } | undefined

  private constructor(nodePath: string, offer: Offer) {
    this.#offer = offer
    this.#server = createServer((master) => {
      const node = connect(nodePath)
      forEachLine(master, node, (line) => node.write(`${this.#editRequest(line)}\n`))
      forEachLine(node, master, (line) => this.#respond(master, line))
    })
  }

  static async start(
    paths: { readonly own: string; readonly node: string },
    offer: Offer,
  ): Promise<ClientProxy> {
    const proxy = new ClientProxy(paths.node, offer)
    await once(proxy.#server.listen(paths.own), 'listening')
    return proxy
  }

  /** Makes the node's head seem to stay at this block until `release`. */
  hold(head: number): void {
    this.#held = { head, notifications: [] }
  }

  release(): void {
    for (const send of this.#held?.notifications ?? []) send()
    this.#held = undefined
  }

  [Symbol.dispose](): void {
    this.#server.close()
  }

  #editRequest(line: string): string {
    let edited = this.#held ? line.replaceAll('"latest"', `"${toHex(this.#held.head)}"`) : line
    for (const method of this.#offer.withheld ?? [])
      edited = edited.replaceAll(`"${method}"`, '"eth_withheld"')
    return edited
  }

  #respond(master: Socket, line: string): void {
    const send = (text: string): void => void master.write(`${text}\n`)
    if (line.length > EDITED_CHARACTERS_MAX) send(line)
    else if (this.#held && line.includes('"eth_subscription"'))
      this.#held.notifications.push(() => send(line))
    else send(this.#editResponse(line))
  }

  #editResponse(line: string): string {
    const { config, hidesPeerPort } = this.#offer
    const edited = hidesPeerPort ? line.replace('"enode":', '"withheld":') : line
    return config ? edited.replace('"homesteadBlock":', `${JSON.stringify(config).slice(1, -1)},$&`) : edited
  }
}

/** Reads the messages of one socket, and closes the other with it. */
function forEachLine(from: Socket, other: Socket, handle: (line: string) => void): void {
  from.on('close', () => other.destroy())
  createInterface({ input: from })
    .on('line', handle)
    .on('error', () => from.destroy())
}
