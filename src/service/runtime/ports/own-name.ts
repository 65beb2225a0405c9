/**
 * Listens on a machine's own name where that resolves to loopback, as on Debian and Ubuntu. The machine then dials
 * the name at loopback, and all others at its *external* address. A port listens on those two, and on no other.
 */
import type { HttpServer } from '#base/io/net/http.ts'
import { isLocal, type Transport } from '#base/io/net/transport.ts'
import { findOwnAddress, resolvesToLoopback, sourceAddressesFor } from '#base/io/node/net/own-address.ts'
import { parseSocketAddress } from '#base/io/node/net/transport.ts'
import { Fault } from '#base/lib/fault.ts'
import { type OptionalAddresses, withHost } from './addresses.ts'

export interface OwnNameSettings extends OptionalAddresses {
  readonly join?: readonly string[]
}

/**
 * Returns the external address on which a listener on `host` must listen too, or undefined if it needs none. That
 * is the address of the route to the other members.
 *
 * @throws Fault net/listen-failed if there is no such route yet
 */
export async function externalAddressOf(
  host: string,
  { listen, advertise, join = [] }: OwnNameSettings,
): Promise<string | undefined> {
  // Consider only a name by which other members know this process, because any other may be meant as loopback.
  const isOwnName = [listen, advertise].some((address) => address?.replace(/:\d+$/, '') === host)
  if (!isOwnName || isLocal(`${host}:0`) || !(await resolvesToLoopback(host))) return undefined

  // Do not fall back to the default route while the other machines are unknown, because it may be a public one.
  const hosts = new Set(join.flatMap((contact) => parseSocketAddress(contact).host ?? []))
  const peers = [...hosts].filter((peer) => peer !== host)
  if (peers.length > 0 && (await sourceAddressesFor(peers)).length === 0)
    throw new Fault(
      'net/listen-failed',
      `cannot listen on ${host}: it resolves to loopback here, and there is no route to ${peers[0]}; check DNS, or use this machine's IP address`,
      { address: host },
    )

  const external = await findOwnAddress(peers, 'any')
  return isLocal(`${external}:0`) ? undefined : external
}

/** Makes an HTTP server's listeners on the machine's own name listen on its external address too. */
export function withExternalHttp(server: HttpServer, settings: OwnNameSettings): HttpServer {
  return {
    async listen(options, handler) {
      const host = await externalAddressOf(options.host, settings)
      const local = await server.listen(options, handler)
      if (host === undefined) return local

      const external = await server
        .listen({ ...options, host, port: local.port }, handler)
        .catch(async (error) => {
          await local.close({ graceMs: 0 })
          throw error
        })
      return {
        ...local,
        renew(certificate) {
          for (const listener of [local, external]) listener.renew?.(certificate)
        },
        async close(grace) {
          await Promise.all([local.close(grace), external.close(grace)])
        },
      }
    },
  }
}

/** Makes a transport's listeners listen on the external address `host` too. */
export function withExternalPort(transport: Transport, host: string): Transport {
  return {
    ...transport,
    async listen(address, onConnection, kind) {
      const local = await transport.listen(address, onConnection, kind)
      const external = await transport
        .listen(withHost(local.address, host), onConnection, kind)
        .catch(async (error) => {
          await local.close()
          throw error
        })

      return {
        address: local.address,
        async stopListening() {
          await Promise.all([local.stopListening(), external.stopListening()])
        },
        async close() {
          await Promise.all([local.close(), external.close()])
        },
      }
    },
  }
}
