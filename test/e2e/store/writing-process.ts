/**
 * Child process that applies and undoes blocks until it is killed. It writes one byte to stdout per commit.
 *
 * Usage: `node writing-process.ts PATH`
 */
import { writeSync } from 'node:fs'
import { countingBlock, openCounting } from './counting-chain.ts'

const { store } = openCounting(process.argv[2] ?? '', 'writer')
for (let turn = 0; ; turn++) {
  store.commit((writer) => {
    if (turn % 5 === 4 && writer.head().number > 0) writer.undo()
    const { hash, number } = writer.head()
    const storeView = store.view()
    const parent = number === storeView.heads.head.number ? number : storeView.heads.head.number - 1
    const header = storeView.header(parent)
    storeView.release()
    if (header?.hash !== hash) throw new Error('the parent differs from the one in the store')
    writer.apply(countingBlock({ header }, String(turn)))
  })
  writeSync(1, '.')
}
