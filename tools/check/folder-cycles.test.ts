import assert from 'node:assert/strict'
import test from 'node:test'
import { folderCycles } from './folder-cycles.ts'

const file = (path: string, ...imports: readonly string[]) => ({
  path: `src/cook/${path}`,
  text: imports.map((name) => `import { a } from '${name}'\n`).join(''),
})

test('folderCycles reports a cycle between folders with its imports, even if no files form a cycle', () => {
  const sources = [
    file('soup/stock.ts', '#cook/knife/sharpen.ts'),
    file('soup/bowl.ts'),
    file('knife/sharpen.ts', './steel.ts'),
    file('knife/steel.ts', '#cook/shelf/top.ts'),
    {
      path: 'src/cook/shelf/top.ts',
      text: "import {\n  b,\n  c,\n} from '#cook/soup/bowl.ts'\n",
    },
    file('menu.ts', './soup/bowl.ts'),
  ]
  assert.deepEqual(folderCycles('src/cook', sources), [
    'src/cook/knife → src/cook/shelf is part of a cycle: src/cook/knife/steel.ts imports src/cook/shelf/top.ts',
    'src/cook/shelf → src/cook/soup is part of a cycle: src/cook/shelf/top.ts imports src/cook/soup/bowl.ts',
    'src/cook/soup → src/cook/knife is part of a cycle: src/cook/soup/stock.ts imports src/cook/knife/sharpen.ts',
  ])
})

test('folderCycles treats a file in the parent folder as a folder of its own', () => {
  const sources = [
    file('menu.ts', './soup/bowl.ts'),
    file('soup/bowl.ts'),
    file('soup/stock.ts', '#cook/menu.ts'),
  ]
  assert.equal(folderCycles('src/cook', sources).length, 2)
})

test('folderCycles ignores one-way imports, imports within a folder, and imports from outside the parent', () => {
  const sources = [
    file('soup/stock.ts', './bowl.ts', '#cook/knife/sharpen.ts', '#base/lib/assert.ts'),
    file('soup/bowl.ts', './stock.ts'),
    file('knife/sharpen.ts', '#cook/limits.ts'),
    file('limits.ts', '#base/lib/limit.ts'),
  ]
  assert.deepEqual(folderCycles('src/cook', sources), [])
})
