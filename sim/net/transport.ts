/** `Transport` over the simulated network. It delivers whole messages, and copies them as a socket would. */
import { concatBytes } from '#base/lib/bytes.ts'
import type { Fault } from '#base/lib/fault.ts'
import {
  type Connection,
  guardHandler,
  MESSAGE_BYTES_MAX,
  messageTooLong,
  type Transport,
} from '#base/io/net/transport.ts'
import { poisonAfterUse } from '#base/io/testing/poison.ts'
import type { Incarnation } from '#sim/world/incarnation.ts'
import type { ConnectionEnd, Network } from './network.ts'

export function createTransport(incarnation: Incarnation, network: Network): Transport {
  return {
    async listen(address, onConnection) {
      const open = new Set<ConnectionEnd<Uint8Array>>()
      const listening = network.listen<Uint8Array>(incarnation, address, (end) => {
        open.add(end)
        onConnection(connectionOf(end, () => open.delete(end)))
      })
      return {
        address,
        stopListening: async () => listening.close(),
        async close() {
          listening.close()
          for (const end of open) end.close()
        },
      }
    },
    connect: async (address, { timeoutMs }) =>
      connectionOf(await network.connect<Uint8Array>(incarnation, address, timeoutMs), () => {}),
  }
}

function connectionOf(end: ConnectionEnd<Uint8Array>, ended: () => void): Connection {
  let handler: ((cause: unknown) => void) | undefined
  let lost: { readonly cause: unknown } | undefined
  let failure: Fault | undefined
  const lose = (fault: Fault): void => {
    failure = fault
    end.close()
  }
  end.onLost((cause) => {
    lost = { cause: failure ?? cause }
    ended()
    handler?.(lost.cause)
  })
  return {
    peer: end.peer,
    send(...parts) {
      const message = concatBytes(...parts)
      end.send(message, message.length)
    },
    queuedBytes: () => end.queuedBytes(),
    drained: () => end.drained(),
    onMessage(next, bytes, bytesMax = MESSAGE_BYTES_MAX) {
      const take = bytes === 'borrowed' ? poisonAfterUse(next) : next
      const bounded = (message: Uint8Array): void => {
        if (message.length > bytesMax) throw messageTooLong(end.peer, message.length, bytesMax)
        take(message)
      }
      end.onMessage(guardHandler(bounded, lose))
    },
    onLost(next) {
      handler = next
      if (lost === undefined) return
      const { cause } = lost
      // A real socket also fires this event asynchronously.
      void Promise.resolve().then(() => next(cause))
    },
    close: () => end.close(),
  }
}
