/**
 * The child process of `file-faults.ts`. For each seed, it damages a copy of a fixture, either before or after opening it,
 * and compares every read with that of an intact copy.
 */
import assert from 'node:assert/strict'
import { cpSync, existsSync, globSync, mkdirSync, readFileSync, rmSync, writeSync } from 'node:fs'
import { join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import { faultCode, messageOf } from '#base/lib/fault.ts'
import { createPrng } from '#base/lib/prng.ts'
import { openScope } from '#base/lib/scope.ts'
import { damageFile, FAULTS, restoreOldPage } from './damage-file.ts'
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
const toError = (cause: unknown): Error => new Error(messageOf(cause), { cause })
const print = (progress: Progress): number => writeSync(1, `${JSON.stringify(progress)}\n`)

for (let seed = Number(from); seed < Number(to); seed++) {
  const [kind, fixture, pattern, dispensable] = KINDS[seed % KINDS.length] as (typeof KINDS)[number]
  const expected = intact.get(fixture) ?? []
  if (!intact.has(fixture))
    for await (const value of readAll(fixture, await copyOf(fixture, `intact-${seed}`))) expected.push(value)
  assert.ifError(expected.find((value) => value instanceof Error))
  intact.set(fixture, expected)

  const random = createPrng(seed)
  const dir = await copyOf(fixture, `seed-${seed}`)
  const type = fixture.earlier ? ('old page' as const) : random.pick(FAULTS)
  const file = random.pick(globSync(pattern, { cwd: dir }).sort())
  const isOpen = !dispensable && random.chance(0.4)
  let fault = ''
  const damage = (): void => {
    const at =
      type === 'old page'
        ? restoreOldPage(join(dir, file), readFileSync(join(dir, `${fixture.earlier}`)), random)
        : damageFile(join(dir, file), type, random)
    fault = `seed ${seed}, ${kind}: ${type} at byte ${at} of ${file}${isOpen ? ' while open' : ''}`
    print({ kind, fault })
  }
  if (!isOpen) damage()
  const isAllowed = (error: Error): boolean =>
    !dispensable && (fixture.code === undefined || faultCode(error.cause) === fixture.code)
  let outcome = 'right' as Outcome
  let i = 0
  for await (const value of readAll(fixture, dir, isOpen ? damage : undefined)) {
    if (fault === '') throw value
    if (value instanceof Error ? !isAllowed(value) : !isDeepStrictEqual(value, expected[i])) {
      // Reported at once, because a later read may end the process.
      outcome = 'wrong'
      print({ kind, fault, outcome, detail: `read ${i}: ${String(value).slice(0, 200)}` })
      break
    }
    if (value instanceof Error) outcome = 'with errors'
    i++
  }
  if (outcome !== 'wrong') print({ kind, fault, outcome })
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

/** Yields the result or the error of each read, or else the error of opening. Then it deletes the directory. */
async function* readAll(fixture: Fixture, dir: string, onOpen?: () => void): AsyncGenerator {
  const scope = openScope('read')
  try {
    const reads = await fixture.open(dir, scope)
    onOpen?.()
    for (const read of reads) yield await (async () => read())().catch(toError)
  } catch (error) {
    yield toError(error)
  } finally {
    await scope.close().catch(() => {}) // an error here must not hide a wrong result
    rmSync(dir, { recursive: true })
  }
}
