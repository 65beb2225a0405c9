/**
 * A simulated directory of objects. A write is atomic and durable. A deletion is durable only after the next write, so
 * a power cut may undo it. A process may be killed just before or after either.
 */
import type { ObjectFiles, ObjectStore } from '#base/io/storage/object-store.ts'
import type { Prng } from '#base/lib/prng.ts'
import type { StoreFaults } from '#sim/storage/key-value.ts'
import { type Incarnation, Killed } from '#sim/world/incarnation.ts'

interface StoredObject {
  readonly content: Uint8Array
  readonly writtenAtMs: number
}

export class ObjectDisk implements ObjectFiles {
  readonly objects = new Map<string, StoredObject>()
  readonly #removed = new Map<string, StoredObject>()

  readAll(name: string): Uint8Array | undefined {
    return this.objects.get(name)?.content
  }

  read(name: string, offset: number, into: Uint8Array): number {
    const piece = this.readAll(name)?.subarray(offset, offset + into.length) ?? []
    into.set(piece)
    return piece.length
  }

  /** Lists the objects of a folder by their file names. */
  list(folder: string): [file: string, object: StoredObject][] {
    const inFolder = [...this.objects].filter(([name]) => name.startsWith(`${folder}/`))
    return inFolder.map(([name, object]) => [name.slice(folder.length + 1), object])
  }

  crash(random: Prng): void {
    for (const [name, object] of this.#removed) if (random.chance(0.5)) this.objects.set(name, object)
    this.#removed.clear()
  }

  /** Opens the directory for one incarnation of a process. */
  open(incarnation: Incarnation, faults: Pick<StoreFaults, 'killAtCommit'>): ObjectStore {
    const { clock, random } = incarnation
    const mayKill = (): void => {
      if (random.chance(faults.killAtCommit / 2)) incarnation.killAndRestart('is killed at a file operation')
      if (!incarnation.isAlive()) throw new Killed('the process was killed')
    }
    const change = async (apply: () => void): Promise<void> => {
      await clock.sleep(random.between(0, 20))
      mayKill()
      apply()
      mayKill()
    }

    return this.#objectStore(change, () => clock.wallMs())
  }

  /** Opens the directory from outside the simulation, where no time passes. */
  openOffline(): ObjectStore {
    return this.#objectStore(
      async (apply) => apply(),
      () => 0,
    )
  }

  #objectStore(change: (apply: () => void) => Promise<void>, wallMs: () => number): ObjectStore {
    return {
      address: 'history',
      list: async (folder) =>
        this.list(folder).map(([file, { content, writtenAtMs }]) => ({
          file,
          bytes: content.length,
          writtenAtMs,
        })),
      get: async (name) => this.readAll(name)?.slice(),
      put: (name, content) =>
        change(() => {
          this.objects.set(name, { content: content.slice(), writtenAtMs: wallMs() })
          this.#removed.clear()
        }),
      remove: (name) =>
        change(() => {
          const object = this.objects.get(name)
          if (object !== undefined) this.#removed.set(name, object)
          this.objects.delete(name)
        }),
    }
  }
}
