import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import type { KeyValue } from '#base/io/storage/key-value.ts'
import { equalBytes, toHex, utf8 } from '#base/lib/bytes.ts'
import {
  countSegments,
  findPrunableRow,
  historyKey,
  keyedTo,
  LEVELS,
  nextWidening,
  NOT_WIDENED,
  removeHistory,
  valueBefore,
  widen,
  type Widening,
} from './segments.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'

/**
 * Keys of three lengths, like those of accounts, slots and trie positions. The first one changes in every
 * block.
 */
const KEYS = ['a-hot', 'b-other', 'c-one-that-is-longer', 'd-one-that-is-longer', 'e']
const BLOCKS = 2_300

/** History rows in a store, paired with a reference model that lists the blocks that changed each key. */
class HistoryModel {
  readonly kv: KeyValue = memoryKeyValue()
  readonly changed: number[][] = KEYS.map(() => [])
  head = 0
  historyFrom = 0
  widening: Widening = NOT_WIDENED

  grow(blocks: number, isChanged: (key: number, block: number) => boolean): void {
    this.kv.write((tx) => {
      for (let left = blocks; left > 0; left--) {
        const block = ++this.head
        KEYS.forEach((name, key) => {
          if (key > 0 && !isChanged(key, block)) return
          tx.put('trieHistory', historyKey(utf8(name), block), value(key, block))
          this.changed[key]?.push(block)
        })
      }
    })
  }

  /** Like undo: removes rows from the level where new rows are written. */
  undo(): void {
    const block = this.head--
    this.kv.write((tx) =>
      this.changed.forEach((blocks, key) => {
        if (blocks.at(-1) !== block) return
        blocks.pop()
        const position = { block, widening: NOT_WIDENED }
        assert.ok(removeHistory(tx, utf8(KEYS[key] as string), position))
      }),
    )
  }

  step(final: number, rowsMax: number): boolean {
    const next = nextWidening(this.widening, {
      finalized: this.head - final,
      merged: this.head,
      historyFrom: this.historyFrom,
    })
    // There is no trie, so no trie history needs to be keyed first.
    this.widening = { ...next, keyed: keyedTo(next) }
    if (this.widening.moving === 0) return false
    this.kv.write((tx) => (this.widening = widen(tx, this.widening, rowsMax)))
    assert.ok(
      this.widening.from.every((from) => from <= this.head - final + 1),
      'only final blocks are moved',
    )
    return true
  }

  prune(number: number): void {
    this.historyFrom = Math.max(this.historyFrom, number)
    this.kv.write((tx) =>
      this.changed.forEach((blocks, key) => {
        while (blocks[0] !== undefined && blocks[0] <= number) {
          const position = { block: blocks.shift() as number, widening: this.widening }
          assert.ok(removeHistory(tx, utf8(KEYS[key] as string), position))
        }
      }),
    )
  }

  compare(blocks: readonly number[]): void {
    const tx = this.kv.read()
    const { head, widening } = this
    for (const number of blocks)
      KEYS.forEach((name, key) => {
        const next = this.changed[key]?.find((block) => block > number)
        const probe = historyKey(utf8(name), 0)
        const found = valueBefore(tx, 'trieHistory', probe, { number, head, widening })?.slice()
        const expected = next === undefined ? undefined : value(key, next)
        assert.equal(found && toHex(found), expected && toHex(expected), `${name} at ${number} of ${head}`)
      })
    tx.release()
  }

  rows(): number {
    const tx = this.kv.read()
    let rows = 0
    for (let row = tx.seek('trieHistory', new Uint8Array(1)); row !== undefined; row = tx.next('trieHistory'))
      rows++
    tx.release()
    return rows
  }
}

function value(key: number, block: number): Uint8Array {
  return utf8(`${key} before ${block}`)
}

test('valueBefore matches the model after any sequence of apply, undo, prune and widen', async () => {
  const command = fc.oneof(
    {
      weight: 3,
      arbitrary: fc.record({ kind: fc.constant('grow' as const), blocks: fc.integer({ min: 1, max: 300 }) }),
    },
    {
      weight: 1,
      arbitrary: fc.record({ kind: fc.constant('undo' as const), blocks: fc.integer({ min: 1, max: 20 }) }),
    },
    {
      weight: 4,
      arbitrary: fc.record({ kind: fc.constant('widen' as const), steps: fc.integer({ min: 1, max: 60 }) }),
    },
    {
      weight: 1,
      arbitrary: fc.record({
        kind: fc.constant('prune' as const),
        part: fc.integer({ min: 0, max: 100 }).map((percent) => percent / 100),
      }),
    },
  )
  const FINAL = 20
  await fc.assert(
    fc.property(
      fc.array(command, { minLength: 4, maxLength: 16 }),
      fc.integer({ min: 1, max: 40 }),
      fc.integer({ min: 2, max: 400 }),
      (commands, rowsMax, every) => {
        const twin = new HistoryModel()
        let finalized = 0
        for (const each of commands) {
          if (each.kind === 'grow') twin.grow(each.blocks, (key, block) => block % (every * key) === key)
          else if (each.kind === 'undo') {
            for (let left = each.blocks; left > 0 && twin.head > finalized; left--) twin.undo()
          } else if (each.kind === 'widen') {
            finalized = Math.max(finalized, twin.head - FINAL)
            for (let left = each.steps; left > 0 && twin.step(twin.head - finalized, rowsMax); left--);
          } else twin.prune(Math.floor(twin.historyFrom + each.part * (twin.head - FINAL - twin.historyFrom)))
          finalized = Math.max(finalized, twin.historyFrom)
          const span = twin.head - twin.historyFrom
          const edges = [-1, 0, 1, 15, 16, 17, 127, 128, 1_023, 1_024].flatMap((n) => [n, twin.head - n])
          const spread = Array.from({ length: 40 }, (_, i) => twin.historyFrom + Math.floor((i * span) / 40))
          twin.compare([...edges, ...spread].filter((n) => n >= twin.historyFrom && n <= twin.head))
          assert.equal(
            twin.rows(),
            twin.changed.reduce((sum, blocks) => sum + blocks.length, 0),
          )
        }
      },
    ),
    { numRuns: 60 },
  )
})

test('valueBefore matches the model after every step of widening', () => {
  const twin = new HistoryModel()
  twin.grow(BLOCKS, (key, block) => block % (37 * key) === key)
  const blocks = Array.from({ length: BLOCKS / 7 }, (_, i) => 7 * i)
  const levels = new Set<number>()
  while (twin.step(64, 200)) {
    levels.add(twin.widening.moving)
    twin.compare(blocks)
  }
  assert.deepEqual(
    [...levels].sort((a, b) => a - b),
    [0, 1, 2],
  )
  // 1,024 blocks are in one third-level segment. Of the later blocks, those that are old enough have moved
  // too.
  assert.deepEqual(twin.widening.from, [2_176, 1_024, 0])
})

test('an archive reaches the widest segments, so a historical read needs few seeks', () => {
  const twin = new HistoryModel()
  for (let i = 0; i < 17; i++) twin.grow(1_000, (key, block) => block % (1_000 * key) === key)
  while (twin.step(64, 2_000));
  assert.deepEqual(twin.widening.from, [16_896, 16_384, 8_192])
  assert.equal(twin.widening.from.length, LEVELS - 1)
  const tx = twin.kv.read()
  let seeks = 0
  const counted: Pick<typeof tx, 'seek'> = {
    seek(table, key) {
      seeks++
      return tx.seek(table, key)
    },
  }
  const probe = historyKey(utf8('never'), 0)
  assert.equal(
    valueBefore(counted, 'trieHistory', probe, { number: 0, head: twin.head, widening: twin.widening }),
    undefined,
  )
  assert.ok(seeks < 40, `${seeks} seeks`)
  assert.equal(countSegments({ number: 0, head: twin.head, widening: twin.widening }), seeks)
  tx.release()
  twin.compare(Array.from({ length: 170 }, (_, i) => 100 * i))
})

test('widening moves nothing while the history is too short', () => {
  const twin = new HistoryModel()
  for (let i = 0; i < 30; i++) {
    twin.grow(20, (key, block) => block % (10 * key) === key)
    twin.prune(Math.max(0, twin.head - 128))
    assert.equal(twin.step(10, 200), false)
  }
  twin.compare(Array.from({ length: 128 }, (_, i) => twin.head - i))
})

test('history keys of blocks above 2^28 do not collide with wider segments', () => {
  const far = 2 ** 32 - 1
  const keys = Array.from({ length: LEVELS }, (_, level) => historyKey(utf8('k'), far, level))
  keys.forEach((key, i) => keys.forEach((other, j) => assert.equal(equalBytes(key, other), i === j)))
})

test('findPrunableRow returns a row only once the last block of its segment is pruned', () => {
  for (const [level, segmentBlocks] of [16, 128, 1_024].entries()) {
    const kv = memoryKeyValue()
    const lastBlock = 2 * segmentBlocks - 1
    const key = historyKey(utf8('key'), lastBlock, level)
    kv.write((tx) => tx.put('history', key, value(0, lastBlock)))
    const tx = kv.read()
    assert.equal(findPrunableRow(tx, lastBlock - 1), undefined)
    assert.deepEqual(findPrunableRow(tx, lastBlock), key)
    tx.release()
  }
})
