/**
 * Typed calls in both directions between two threads or processes, over a `Mailbox`. Messages keep their order, and a
 * method that returns no promise replies before the next message is handled.
 *
 * If a method throws, the call rejects. A Fault (an operational failure with a code, such as a full disk)
 * arrives as the same Fault. Any other error is a bug, and arrives as an Error with its original stack.
 *
 * The channel has no timeout and no queue limit. The code that creates it must limit the number of open
 * calls, and close it when the other side exits.
 */
import { Fault, faultCode, messageOf } from '#base/lib/fault.ts'
import type { Mailbox } from './mailbox.ts'

/** The methods of one side. Arguments and results must survive a structured clone. */
export type Methods<T> = { readonly [Name in keyof T]: (argument: never) => unknown }
export type NoMethods = Record<never, never>
type ResultOf<Method extends (...all: never) => unknown> = Awaited<ReturnType<Method>>

/** For each method whose result has buffers or ports that move to the other thread, lists them. */
type Transfers<T extends Methods<T>> = {
  readonly [Name in keyof T]?: (result: ResultOf<T[Name]>) => readonly object[]
}

/** A call of a method. The caller expects a reply only if it sets `id`. */
type Request = { readonly method: string; readonly argument: unknown; readonly id?: number }
type Reply = { readonly id: number; readonly result?: unknown; readonly error?: ReturnType<typeof serialize> }
export type ChannelMessage = Request | Reply
export type ChannelMailbox = Mailbox<ChannelMessage, ChannelMessage>

/** One end of a channel. It serves the methods `Own`, and calls the methods `Remote`. */
export class Channel<Own extends Methods<Own>, Remote extends Methods<Remote> = NoMethods> {
  readonly #mailbox: ChannelMailbox
  readonly #transfers: Transfers<Own>
  readonly #onBug: ((error: unknown) => void) | undefined
  readonly #handlers: Partial<Own> = {}

  /** The calls that await their reply, by id. */
  readonly #pending = new Map<number, PromiseWithResolvers<never>>()
  #lastId = 0

  #isListening = false
  /** The reason with which the channel was closed. Undefined while it is open. */
  #closedBy: unknown

  /** @param onBug gets a method's error that is no Fault. The call then has no reply, so this side must go on to exit. */
  constructor(mailbox: ChannelMailbox, transfers: Transfers<Own> = {}, onBug?: (error: unknown) => void) {
    this.#mailbox = mailbox
    this.#transfers = transfers
    this.#onBug = onBug
  }

  /** The number of calls that await their reply. */
  get openCalls(): number {
    return this.#pending.size
  }

  /** Adds handlers. Each is called as its message arrives, so those without an `await` run in order. */
  serve(handlers: Partial<Own>): void {
    Object.assign(this.#handlers, handlers)
    this.#listen()
  }

  /**
   * Calls a method of the other side.
   *
   * @param transfer the buffers, message ports and sockets of the argument that move to the other thread
   * @throws the error of the method, or the reason with which the channel was closed
   */
  request<Name extends keyof Remote & string>(
    method: Name,
    argument: Parameters<Remote[Name]>[0],
    transfer?: readonly object[],
  ): Promise<ResultOf<Remote[Name]>> {
    if (this.#closedBy !== undefined) return Promise.reject(this.#closedBy)
    this.#listen()

    const id = ++this.#lastId
    const reply = Promise.withResolvers<never>()
    this.#pending.set(id, reply)

    this.#mailbox.post({ method, argument, id }, transfer)
    return reply.promise
  }

  /** Calls a method without waiting for it. If it throws, that is an uncaught error on the other side. */
  notify<Name extends keyof Remote & string>(
    method: Name,
    argument: Parameters<Remote[Name]>[0],
    transfer?: readonly object[],
  ): void {
    this.#mailbox.post({ method, argument }, transfer)
  }

  /** Rejects the open calls and all later ones with `reason`, and stops serving. */
  close(reason: unknown = new Fault('scope/closed', 'the channel is closed')): void {
    this.#closedBy ??= reason
    for (const { reject } of this.#pending.values()) reject(reason)
    this.#pending.clear()
  }

  /**
   * Subscribes to the mailbox on first use. The constructor cannot do this, because a mailbox may deliver its
   * queued messages at once, before any handler has been added.
   */
  #listen(): void {
    if (this.#isListening) return
    this.#isListening = true
    this.#mailbox.onMessage((message) => {
      if ('method' in message) this.#handle(message)
      else this.#settle(message)
    })
  }

  /** Runs the handler of an incoming call, and sends its result or error if the caller expects a reply. */
  #handle({ method, argument, id }: Request): void {
    if (this.#closedBy !== undefined) return

    const handler = this.#handlers[method as keyof Own] as (argument: unknown) => unknown
    if (id === undefined) {
      handler(argument)
      return
    }

    const fail = (error: unknown): void => {
      if (this.#onBug === undefined || error instanceof Fault)
        this.#mailbox.post({ id, error: serialize(error) })
      else this.#onBug(error)
    }
    const succeed = (result: unknown): void =>
      this.#mailbox.post({ id, result }, this.#transfers[method as keyof Own]?.(result as never))

    try {
      const result = handler(argument)
      if (result instanceof Promise) result.then(succeed).catch(fail)
      else succeed(result)
    } catch (error) {
      fail(error)
    }
  }

  /** Resolves or rejects the open call to which a reply belongs. */
  #settle({ id, result, error }: Reply): void {
    const reply = this.#pending.get(id)
    this.#pending.delete(id)

    if (error === undefined) reply?.resolve(result as never)
    else if (error.code !== undefined) reply?.reject(new Fault(error.code, error.message, error.detail))
    else reply?.reject(Object.assign(new Error(error.message), { stack: error.stack }))
  }
}

/**
 * Awaits a call, and resolves to undefined if it rejects with `scope/closed`, the default reason of `close`.
 */
export async function unlessClosed<T>(call: Promise<T>): Promise<T | undefined> {
  try {
    return await call
  } catch (error) {
    if (faultCode(error) === 'scope/closed') return undefined
    throw error
  }
}

/**
 * Wraps a handler's result so that only a Fault is returned to the caller. Any other error is a bug: it
 * becomes an unhandled rejection and crashes the handler's own thread, whose state may be damaged.
 */
export function crashOnBug<T>(result: Promise<T>): Promise<T> {
  return new Promise((resolve, reject) => {
    void result.then(resolve, (error: unknown) => {
      if (!(error instanceof Fault)) throw error
      reject(error)
    })
  })
}

/**
 * Converts an error to a plain object for a reply, because a structured clone of a Fault would lose its code
 * and detail.
 */
function serialize(error: unknown) {
  if (error instanceof Fault) return { code: error.code, message: error.message, detail: error.detail }
  return { message: messageOf(error), stack: error instanceof Error ? error.stack : undefined }
}
