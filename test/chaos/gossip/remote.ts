/**
 * The parent's handle to a gossip member in a child process (member-process.ts): starts it, sends it
 * commands, and keeps the latest view that it reported.
 */
import { type ChildProcess, fork } from 'node:child_process'
import { join } from 'node:path'
import { codeCacheFolder } from '#io/node/disk/own-temp-folder.ts'
import type { Orders, View } from './member-process.ts'

export class Remote {
  readonly n: number
  readonly child: ChildProcess
  address = ''
  view: View = { alive: [], failing: [], trends: 0 }
  /** Every member that this one has ever reported as failing. */
  readonly accused = new Set<string>()
  readonly #asked: PromiseWithResolvers<unknown>[] = []

  constructor(n: number) {
    const env = { ...process.env, NODE_COMPILE_CACHE: codeCacheFolder() }
    this.n = n
    this.child = fork(join(import.meta.dirname, 'member-process.ts'), [`${n}`], { env })
    this.child.on('exit', () => this.#asked.forEach(({ reject }) => reject(new Error(`member ${n} exited`))))
    this.child.on('message', (told: { view: View } | { id: number; result: unknown }) => {
      if ('id' in told) return this.#asked[told.id]?.resolve(told.result)
      this.view = told.view
      for (const address of told.view.failing) this.accused.add(address)
    })
  }

  order<N extends keyof Orders>(
    name: N,
    ...args: Parameters<Orders[N]>
  ): Promise<Awaited<ReturnType<Orders[N]>>> {
    const asked = Promise.withResolvers<unknown>()
    this.child.send({ id: this.#asked.push(asked) - 1, name, args })
    return asked.promise as never
  }

  /** Returns true if its view lists exactly these members as alive. */
  sees(members: readonly Remote[]): boolean {
    return (
      this.view.alive.length === members.length &&
      members.every(({ address }) => this.view.alive.includes(address))
    )
  }
}
