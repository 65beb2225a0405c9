/**
 * The child process of `file-faults.ts`. For each seed, it damages a copy of a fixture, either before or after opening it,
 * and compares every read with that of an intact copy.
 */
import assert from 'node:assert/strict'
import { cpSync, existsSync, globSync, mkdirSync, rmSync, writeSync } from 'node:fs'
import { join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import { messageOf } from '#lib/fault.ts'
import { createPrng } from '#lib/prng.ts'
import { openScope } from '#lib/scope.ts'
import { damageFile, FAULTS } from './damage-file.ts'
import { type Fixture, KINDS } from './kinds.ts'

export type Outcome = 'right' | 'with errors' | 'wrong'

/** Printed when a fault is injected, and again with its outcome. */
export interface Progress {
  readonly kind: string
  readonly fault: string
  readonly outcome?: Outcome
  readonly detail?: string
}

const [root = '', from, to] = process.argv.slice(2)
const intact = new Map<Fixture, unknown[]>()
const print = (progress: Progress): number => writeSync(1, `${JSON.stringify(progress)}\n`)

for (let seed = Number(from); seed < Number(to); seed++) {
  const [kind, fixture, pattern, dispensable] = KINDS[seed % KINDS.length] as (typeof KINDS)[number]
  const expected = intact.get(fixture) ?? (await readAll(fixture, await copyOf(fixture, `intact-${seed}`)))
  assert.ifError(expected.find((value) => value instanceof Error))
  intact.set(fixture, expected)

  const [random, dir] = [createPrng(seed), await copyOf(fixture, `seed-${seed}`)]
  const [type, file] = [random.pick(FAULTS), random.pick(globSync(pattern, { cwd: dir }).sort())]
  const isOpen = !dispensable && random.chance(0.4)
  let fault = ''
  const damage = (): void => {
    const at = damageFile(join(dir, file), type, random)
    fault = `seed ${seed}, ${kind}: ${type} at byte ${at} of ${file}${isOpen ? ' while open' : ''}`
    print({ kind, fault })
  }
  if (!isOpen) damage()
  const found = await readAll(fixture, dir, isOpen ? damage : undefined).catch((error: unknown) => {
    if (fault === '') throw error
    return [new Error(messageOf(error))]
  })
  const wrong = found.findIndex((value, i) =>
    value instanceof Error ? dispensable : !isDeepStrictEqual(value, expected[i]),
  )
  const outcome =
    wrong >= 0 ? 'wrong' : found.some((value) => value instanceof Error) ? 'with errors' : 'right'
  print({ kind, fault, outcome, detail: `read ${wrong}: ${String(found[wrong]).slice(0, 200)}` })
}
process.exit() // a fixture that has failed to open may have left a handle behind

async function copyOf(fixture: Fixture, name: string): Promise<string> {
  const original = join(root, `fixture-${KINDS.findIndex(([, each]) => each === fixture)}`)
  if (!existsSync(original)) {
    mkdirSync(original)
    await fixture.create(original)
  }
  cpSync(original, join(root, name), { recursive: true })
  return join(root, name)
}

/** Returns the result or the error of each read, and deletes the directory. */
async function readAll(fixture: Fixture, dir: string, onOpen?: () => void): Promise<unknown[]> {
  const [scope, results] = [openScope('read'), [] as unknown[]]
  try {
    const reads = await fixture.open(dir, scope)
    onOpen?.()
    for (const read of reads)
      results.push(await (async () => read())().catch((error: unknown) => new Error(messageOf(error))))
    return results
  } finally {
    await scope.close().catch(() => {}) // an error here must not hide a wrong result
    rmSync(dir, { recursive: true })
  }
}
