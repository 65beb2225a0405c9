/**
 * Connects a role, the gateway or the replica, to its part in each RPC thread. The role's *owner* is the thread that
 * holds what the role has only once, such as its ports. Owner and part exchange calls over a message port, and the
 * part runs until that port closes.
 *
 * A Fault in a part is an operating failure of the role, and fails the owner's scope. Any other error is a bug, which
 * may have damaged the thread's state, so it ends the thread.
 */
import { MessagePort } from 'node:worker_threads'
import { Channel, type Methods, unlessClosed } from '#base/io/channel.ts'
import { createMailbox } from '#base/io/node/thread/mailbox.ts'
import { Fault } from '#base/lib/fault.ts'
import { openScope, type Scope } from '#base/lib/scope.ts'
import type { LocalReplica } from '#cluster/link/local.ts'
import type { RoleThreads } from './rpc-threads.ts'

/** What every owner serves to its parts. */
interface OwnerMethods {
  /** Reports that the part serves. */
  started(): void
  failed(fault: Pick<Fault, 'code' | 'message' | 'detail'>): void
}

/** What every part serves to its owner. */
interface PartMethods {
  start(setup: object): void
  /** Stops the part, which then closes the port. */
  stop(): void
}

/** A role's part in one RPC thread, as its owner sees it. */
export interface RolePart<Owner extends Methods<Owner>, Part extends Methods<Part>> {
  readonly index: number
  readonly channel: Channel<Owner, Part>
  /** Resolves when the part serves. It never does if the part ends first. */
  readonly started: Promise<void>
  /** Resolves when the part has stopped, or its thread has exited. */
  readonly closed: Promise<void>
}

/** What the roles of one thread share. */
export interface SharedByRoles {
  localReplica: (() => LocalReplica | undefined) | undefined
}

/** What a role's part is started with. */
export interface RoleContext<Part extends Methods<Part>, Owner extends Methods<Owner>> {
  readonly owner: Channel<Part, Owner>
  readonly shared: SharedByRoles
  readonly scope: Scope
}

/** Starts a role's part in this thread, and resolves once it serves. */
export type ServeRole = (setup: never, context: never) => Promise<void>

export interface RunningRole {
  /** Resolves when the part has ended, and rejects if a bug has ended it. */
  readonly ended: Promise<void>
  stop(): Promise<void>
}

/** How long an owner that stops waits for its parts. A thread that takes longer hangs, and is terminated later. */
const STOP_MS = 3_000

/**
 * Runs the role in every RPC thread until the scope closes, and resolves once it has started in each.
 *
 * @param onPart serves the owner's methods to a new part, and returns its setup, whose message ports are transferred.
 * It is called again for a thread's replacement.
 */
export async function startParts<Owner extends Methods<Owner>, Part extends Methods<Part>>(
  threads: RoleThreads,
  onPart: (part: RolePart<Owner, Part>) => object,
  scope: Scope,
): Promise<void> {
  const firstStarts = Array.from({ length: threads.count }, () => Promise.withResolvers<void>())
  const running = new Map<Channel<OwnerMethods, PartMethods>, Promise<void>>()
  const latestPorts = new Map<number, MessagePort>()
  scope.defer(async () => {
    for (const channel of running.keys()) channel.notify('stop', undefined)
    const timeout = Promise.withResolvers<void>()
    const timer = setTimeout(timeout.resolve, STOP_MS)
    await Promise.race([Promise.all(running.values()), timeout.promise])
    clearTimeout(timer)
  })

  threads.connect((index, port) => {
    if (scope.signal.aborted) return port.close()

    // Disconnect the thread's predecessor, which may hang without ever exiting.
    latestPorts.get(index)?.close()
    latestPorts.set(index, port)

    const channel = new Channel<OwnerMethods, PartMethods>(createMailbox(port))
    const started = Promise.withResolvers<void>()
    const closed = Promise.withResolvers<void>()
    running.set(channel, closed.promise)
    port.once('close', () => {
      running.delete(channel)
      channel.close()
      closed.resolve()
    })

    channel.serve({
      started: () => started.resolve(),
      failed: ({ code, message, detail }) =>
        scope.spawn('serve requests', () => Promise.reject(new Fault(code, message, detail))),
    })
    const setup = onPart({
      index,
      channel: channel as never,
      started: started.promise,
      closed: closed.promise,
    })
    const ports = Object.values(setup).filter((value) => value instanceof MessagePort)
    channel.notify('start', setup, ports)
    void started.promise.then(firstStarts[index]?.resolve)
  })

  await Promise.race([Promise.all(firstStarts.map(({ promise }) => promise)), scope.failed])
  scope.signal.throwIfAborted()
}

/** Runs a role's part in this RPC thread, until its owner stops it or has gone. */
export function runRole(serve: ServeRole, port: MessagePort, shared: SharedByRoles): RunningRole {
  const scope = openScope('role')
  // Keep a method's bug in this thread. As a reply it would end the owner, and with it the whole process.
  const onBug = (error: unknown): void => scope.spawn('serve the owner', () => Promise.reject(error))
  const owner = new Channel<PartMethods, OwnerMethods>(createMailbox(port), {}, onBug)
  const stopped = Promise.withResolvers<void>()
  port.once('close', () => {
    owner.close()
    stopped.resolve()
  })

  const start = async (setup: object): Promise<void> => {
    await unlessClosed(serve(setup as never, { owner, shared, scope } as never))
    if (!scope.signal.aborted) owner.notify('started', undefined)
  }
  owner.serve({ start: (setup) => scope.spawn('start', () => start(setup)), stop: () => stopped.resolve() })

  const run = async (): Promise<void> => {
    try {
      await Promise.race([stopped.promise, scope.failed]).finally(() => scope.close())
    } catch (error) {
      if (!(error instanceof Fault)) throw error
      owner.notify('failed', { code: error.code, message: error.message, detail: error.detail })
    } finally {
      port.close()
    }
  }

  const ended = run()
  return {
    ended,
    async stop() {
      stopped.resolve()
      await ended.catch(() => {}) // the thread's scope has the error already
    },
  }
}
