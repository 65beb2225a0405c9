/**
 * An in-memory Transport for tests. Messages arrive in order after a configurable delay, and a test can cut
 * or stall an address. All time comes from the given clock, so runs on a virtual clock are deterministic.
 */
import { concatBytes } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Clock } from '#base/io/clock.ts'
import {
  type Connection,
  guardHandler,
  MESSAGE_BYTES_MAX,
  messageTooLong,
  type Transport,
} from '#base/io/net/transport.ts'
import { poisonAfterUse } from './poison.ts'

export interface MemoryTransport extends Transport {
  /** Breaks all connections to this address at both ends, and refuses new ones until `heal`. */
  cut(address: string): void
  /** Keeps the connections to this address open and accepts new ones, but delivers nothing, like a stopped process. */
  stall(address: string): void
  /** Like `stall`, but new connections time out, as they do if packets are dropped. */
  partition(address: string): void
  heal(address: string): void
  /** Sets the delay of later messages to and from this address. */
  delay(address: string, ms: number): void
  /** Makes later connections to this address report `isSameHost`. */
  colocate(address: string): void
}

interface ConnectionEnd extends Connection {
  /** Ends this side of the connection, and calls its `onLost` handler. */
  lose(cause: unknown): void
  /** Passes the messages that have arrived to the handler, unless the address is stalled or partitioned. */
  deliver(): void
}

/** The state of one address: its listener, its injected faults, and both ends of all connections to it. */
interface Endpoint {
  accept: ((connection: Connection) => void) | undefined
  state: 'open' | 'cut' | 'stalled' | 'partitioned'
  delayMs: number
  isSameHost?: boolean
  readonly ends: Set<ConnectionEnd>
}

/** Creates an in-memory network. Listeners and connections must use the same instance. */
export function createMemoryTransport(clock: Clock): MemoryTransport {
  const endpoints = new Map<string, Endpoint>()
  let nextPort = 40_000

  const at = (address: string): Endpoint => {
    const known = endpoints.get(address)
    if (known !== undefined) return known
    const endpoint: Endpoint = { accept: undefined, state: 'open', delayMs: 0, ends: new Set() }
    endpoints.set(address, endpoint)
    return endpoint
  }

  const loseAll = (endpoint: Endpoint): void => {
    for (const end of [...endpoint.ends]) end.lose(new Fault('net/lost', 'the connection was cut'))
  }

  return {
    async listen(requested, onConnection) {
      const address = requested.endsWith(':0') ? `${requested.slice(0, -1)}${nextPort++}` : requested
      const endpoint = at(address)
      if (endpoint.accept !== undefined)
        throw new Fault('net/port-in-use', `${address} is already in use`, { address })

      // Track this listener's own connections for `close`, because another listener may use the address
      // later.
      const accepted = new Set<Connection>()
      const accept = (connection: Connection): void => {
        accepted.add(connection)
        onConnection(connection)
      }
      endpoint.accept = accept

      const leave = (): void => {
        if (endpoint.accept === accept) endpoint.accept = undefined
      }
      return {
        address,
        stopListening: async () => leave(),
        async close() {
          leave()
          for (const connection of accepted) connection.close()
        },
      }
    },

    async connect(address, { timeoutMs }) {
      const endpoint = at(address)
      if (endpoint.state === 'partitioned') {
        await clock.sleep(timeoutMs)
        throw new Fault('net/unreachable', `no response from ${address}`, { address })
      }
      if (endpoint.state === 'cut' || endpoint.accept === undefined)
        throw new Fault('net/unreachable', `nothing listens at ${address}`, { address })

      const [near, far] = createPair(clock, endpoint, address)
      endpoint.accept(far)
      return Object.assign(near, { isSameHost: endpoint.isSameHost === true })
    },

    cut(address) {
      at(address).state = 'cut'
      loseAll(at(address))
    },

    stall(address) {
      at(address).state = 'stalled'
    },

    partition(address) {
      at(address).state = 'partitioned'
    },

    heal(address) {
      at(address).state = 'open'
      for (const end of at(address).ends) end.deliver()
    },

    colocate(address) {
      at(address).isSameHost = true
    },

    delay(address, ms) {
      at(address).delayMs = ms
    },
  }
}

function createPair(clock: Clock, endpoint: Endpoint, address: string): [ConnectionEnd, ConnectionEnd] {
  const near = createEnd(clock, endpoint, address)
  const far = createEnd(clock, endpoint, 'memory')
  near.join(far)
  far.join(near)
  return [near, far]
}

/** Creates one end of a connection. `join` links it to the other end. */
function createEnd(
  clock: Clock,
  endpoint: Endpoint,
  peer: string,
): ConnectionEnd & { join(other: Incoming): void } & Incoming {
  const inbox: Uint8Array[] = []
  let other: Incoming | undefined
  let onMessage: ((message: Uint8Array) => void) | undefined
  let onLost: ((cause: unknown) => void) | undefined
  let lost: { cause: unknown } | undefined
  let bytesMax = MESSAGE_BYTES_MAX

  const closeWith = (cause: Fault): void => {
    end.lose(cause)
    clock.after(endpoint.delayMs, () => other?.lose(CLOSED))
  }

  const end = {
    peer,
    join(far: Incoming) {
      other = far
    },

    send(...parts: readonly Uint8Array[]) {
      if (lost !== undefined) return
      const copy = concatBytes(...parts)
      clock.after(endpoint.delayMs, () => other?.arrive(copy))
    },

    queuedBytes: () => 0,
    drained: async () => {},

    onMessage(handler: (message: Uint8Array) => void, bytes?: 'borrowed', max = MESSAGE_BYTES_MAX) {
      bytesMax = max
      onMessage = guardHandler(bytes === 'borrowed' ? poisonAfterUse(handler) : handler, closeWith)
      end.deliver()
    },

    onLost(handler: (cause: unknown) => void) {
      onLost = handler
      if (lost === undefined) return
      const { cause } = lost
      void Promise.resolve().then(() => handler(cause))
    },

    close: () => closeWith(CLOSED),

    arrive(message: Uint8Array) {
      inbox.push(message)
      end.deliver()
    },

    deliver() {
      while (isDelivering(endpoint) && lost === undefined && onMessage !== undefined) {
        const message = inbox.shift()
        if (message === undefined) return
        if (message.length > bytesMax) closeWith(messageTooLong(peer, message.length, bytesMax))
        else onMessage(message)
      }
    },

    lose(cause: unknown) {
      if (lost !== undefined) return
      lost = { cause }
      endpoint.ends.delete(end)
      onLost?.(cause)
    },
  }
  endpoint.ends.add(end)
  return end
}

function isDelivering({ state }: Endpoint): boolean {
  return state === 'open' || state === 'cut'
}

const CLOSED = new Fault('net/lost', 'the other side closed the connection')

/** The methods that one end of a connection calls on the other. */
interface Incoming {
  arrive(message: Uint8Array): void
  lose(cause: unknown): void
}
