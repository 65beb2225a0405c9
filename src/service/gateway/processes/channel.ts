/** Typed calls in both directions over the IPC channel between a process and its child. Messages keep their order. */
import type { ChildProcess, SendHandle } from 'node:child_process'
import type { Socket } from 'node:net'
import { Fault, faultCode, messageOf } from '#lib/fault.ts'

type Methods<T> = { readonly [Name in keyof T]: (argument: never, socket: Socket) => unknown }
type ArgumentOf<Method extends (...all: never) => unknown> = Parameters<Method>[0]

type Message =
  /** A call without an id gets no reply. */
  | { readonly method: string; readonly argument: unknown; readonly id?: number }
  | { readonly id: number; readonly result?: unknown; readonly code?: string; readonly message?: string }

export class Channel<Own extends Methods<Own>, Remote extends Methods<Remote>> {
  readonly #send: (message: Message, socket?: Socket) => void
  readonly #pending = new Map<number, PromiseWithResolvers<unknown>>()
  readonly #handlers: Partial<Own> = {}
  #nextId = 0
  #isClosed = false

  constructor(peer: ChildProcess | NodeJS.Process) {
    const port = peer as ChildProcess
    // Send errors are ignored, because they mean that the other process has exited.
    this.#send = (message, socket) =>
      void (port.connected && port.send(message, socket, { keepOpen: true }, () => {}))
    port.on(
      'message',
      (message: Message, handle: SendHandle) => void this.#receive(message, handle as Socket),
    )
  }

  /** Adds handlers. Each is called as its message arrives, so those without an `await` run in order. */
  serve(handlers: Partial<Own>): void {
    Object.assign(this.#handlers, handlers)
  }

  /**
   * Calls a method of the other process.
   *
   * @param socket is duplicated into that process, and stays open in this one
   * @throws Fault process/exited, or the error of the method as a Fault
   */
  call<Name extends keyof Remote & string>(
    method: Name,
    argument: ArgumentOf<Remote[Name]>,
    socket?: Socket,
  ): Promise<Awaited<ReturnType<Remote[Name]>>> {
    const id = this.#nextId++
    const reply = Promise.withResolvers<unknown>()
    this.#pending.set(id, reply)
    if (this.#isClosed) this.close()
    else this.#send({ method, argument, id }, socket)
    return reply.promise as Promise<Awaited<ReturnType<Remote[Name]>>>
  }

  notify<Name extends keyof Remote & string>(method: Name, argument: ArgumentOf<Remote[Name]>): void {
    this.#send({ method, argument })
  }

  /** Fails the open calls, and all later ones. Call it when the other process has exited. */
  close(): void {
    this.#isClosed = true
    for (const { reject } of this.#pending.values())
      reject(new Fault('process/exited', 'a worker process of the gateway has exited'))
    this.#pending.clear()
  }

  async #receive(message: Message, socket: Socket): Promise<void> {
    if (this.#isClosed) return
    if (!('method' in message)) {
      const reply = this.#pending.get(message.id)
      this.#pending.delete(message.id)
      if (message.code === undefined) return reply?.resolve(message.result)
      return reply?.reject(new Fault(message.code, message.message ?? ''))
    }
    const { method, argument, id } = message
    const handle = () => (this.#handlers[method as keyof Own] as Own[keyof Own])(argument as never, socket)
    if (id === undefined) return void handle()
    try {
      this.#send({ id, result: await handle() })
    } catch (error) {
      this.#send({ id, code: faultCode(error) ?? 'process/bug', message: messageOf(error) })
    }
  }
}

/** Resolves to undefined instead of rejecting if the other process has exited. */
export async function unlessExited<T>(call: Promise<T>): Promise<T | undefined> {
  try {
    return await call
  } catch (error) {
    if (faultCode(error) === 'process/exited') return undefined
    throw error
  }
}
