/**
 * The parent's handle to a gossip member in a child process (member-process.ts): starts it, sends it
 * commands, and keeps the latest view that it reported.
 */
import { type ChildProcess, fork } from 'node:child_process'
import { join } from 'node:path'
import { compileCacheDir } from '#base/io/node/disk/private-temp-dir.ts'
import type { Commands, View } from './member-process.ts'

export class RemoteMember {
  readonly n: number
  readonly child: ChildProcess
  address = ''
  view: View = { alive: [], failing: [], trends: 0 }
  /** Every member that this one has ever reported as failing. */
  readonly suspected = new Set<string>()
  readonly #pending: PromiseWithResolvers<unknown>[] = []

  constructor(n: number) {
    const env = { ...process.env, NODE_COMPILE_CACHE: compileCacheDir() }
    this.n = n
    this.child = fork(join(import.meta.dirname, 'member-process.ts'), [`${n}`], { env })
    this.child.on('exit', () =>
      this.#pending.forEach(({ reject }) => reject(new Error(`member ${n} exited`))),
    )
    this.child.on('message', (message: { view: View } | { id: number; result: unknown }) => {
      if ('id' in message) return this.#pending[message.id]?.resolve(message.result)
      this.view = message.view
      for (const address of message.view.failing) this.suspected.add(address)
    })
  }

  call<N extends keyof Commands>(
    name: N,
    ...args: Parameters<Commands[N]>
  ): Promise<Awaited<ReturnType<Commands[N]>>> {
    const response = Promise.withResolvers<unknown>()
    this.child.send({ id: this.#pending.push(response) - 1, name, args })
    return response.promise as never
  }

  /** Returns true if its view lists exactly these members as alive. */
  sees(members: readonly RemoteMember[]): boolean {
    return (
      this.view.alive.length === members.length &&
      members.every(({ address }) => this.view.alive.includes(address))
    )
  }
}
