/**
 * The runtime: the services that every process has, whatever its role. These are a logger, a clock,
 * randomness, a transport to other members, metrics, the cluster secret, an HTTP server, and a scope that
 * lasts as long as the process.
 *
 * A command creates its runtime first and then validates its own options, so that an invalid option is
 * reported in one plain line. `runService` (service.ts) then runs the role in the runtime's scope. A new role
 * is a directory in `src` plus one in `service` that passes it the services it needs. A service that every process
 * needs belongs here.
 */
import { isMainThread } from 'node:worker_threads'
import { installPrebuiltWasm, loadAddon } from './wasm.ts'
import { httpServerFor, type HttpSettings } from './ports/http.ts'
import { loggerFor, type LogSettings } from './output/logging.ts'
import { isSecretSet, resolveSecret, type SecretSettings } from './credentials/secret.ts'
import { createProcessPeers } from './threads/thread-peers.ts'
import { type TlsSettings, transportFor } from './credentials/tls.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { returnFreedMemory } from '#base/io/node/memory/allocator.ts'
import { reserveDescriptors } from '#base/io/node/process/descriptors.ts'
import { createRandom } from '#base/io/node/random/random.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import { createProcessMeter, type ProcessMeter } from '#base/telemetry/node/process-meter.ts'
import type { HttpServer } from '#base/io/net/http.ts'
import type { Transport } from '#base/io/net/transport.ts'
import type { Random } from '#base/io/random.ts'
import type { PeerTable } from '#cluster/net/peers.ts'
import { openScope, type Scope } from '#base/lib/scope.ts'
import { measureProcess } from './telemetry/process-metrics.ts'

/** Grace period for in-flight HTTP requests when the process stops. */
const CLOSE_GRACE_MS = 2_000

export interface Runtime {
  readonly log: Logger
  readonly clock: Clock
  readonly random: Random
  readonly transport: Transport
  /** The state of this process's connections to other members. */
  readonly peers: PeerTable
  readonly meter: ProcessMeter
  /** The cluster secret, as `resolveSecret` returns it. */
  readonly secret: string | undefined
  /** True if no secret is set, so that only this user's processes on this machine have `secret`. */
  readonly isSecretLocal: boolean
  readonly scope: Scope
  /** Opens an HTTP listener that closes with the scope. @throws Fault net/port-in-use, net/listen-failed */
  readonly listen: HttpServer['listen']
}

/**
 * Creates the runtime of a process, and loads the WebAssembly module, which provides hashing, into this
 * thread.
 *
 * @param name the name of the process in its log
 * @throws Fault options/secret, options/tls
 */
export function createRuntime(
  name: string,
  settings: LogSettings & HttpSettings & SecretSettings & TlsSettings & { readonly dataPath?: string },
): Runtime {
  const log = loggerFor(name, settings)
  installPrebuiltWasm()

  const scope = openScope(name)
  const server = httpServerFor(settings)
  const clock = createClock()
  const meter = createProcessMeter({ clock, log, scope })
  scope.spawn('measure this process', (signal) => measureProcess(settings.dataPath, { clock, meter }, signal))

  const addon = loadAddon()
  if (addon !== undefined && isMainThread) {
    scope.spawn('return freed memory', (signal) => returnFreedMemory({ allocator: addon, clock }, signal))
    reserveDescriptors(addon)
  }

  return {
    log,
    clock,
    random: createRandom(),
    transport: transportFor(settings),
    peers: createProcessPeers(clock, scope),
    meter,
    secret: resolveSecret(settings),
    isSecretLocal: !isSecretSet(settings),
    scope,
    listen: listenerIn(server, scope),
  }
}

/** Returns a function that opens listeners of the server, which close with the scope. */
export function listenerIn(server: HttpServer, scope: Scope): HttpServer['listen'] {
  return async (options, handler) => {
    const listener = await server.listen(options, handler)
    scope.defer(() => listener.close({ graceMs: CLOSE_GRACE_MS }))
    return listener
  }
}
