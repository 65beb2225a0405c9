/**
 * Sorts the test files for `npm test`. The unit tests of a layer share one process: loading and compiling the same
 * modules for each of their files would take nearly as much CPU as the tests themselves.
 */
import { globSync, readFileSync, writeFileSync } from 'node:fs'
import { join, sep } from 'node:path'
import { pathToFileURL } from 'node:url'
import { nodeFolders } from './layers.ts'

/** Layers whose tests use real timers, sockets and processes. */
const isOnNode = (file: string): boolean =>
  nodeFolders.some((folder) => file.startsWith(join('src', folder, sep)))
/** A real timer or clock, or a hook that would run for the tests of all files in the process. */
const NEEDS_OWN_PROCESS =
  /'node:timers|\bset(Timeout|Interval)\(|'#io\/node\/(clock|net|http)|^(test\.)?(before|after)(Each)?\(/m

export interface TestFiles {
  readonly inRealTime: readonly string[]
  /** These pass however little CPU they get. */
  readonly inVirtualTime: readonly string[]
}

/** Each test of the project is in exactly one of the files. @param dir for the files that import a group */
export function allTestFiles(dir: string): TestFiles {
  const [inRealTime, inVirtualTime] = [[], []] as [string[], string[]]
  const groups = Map.groupBy(globSync('{src,test,tools}/**/*.test.ts').sort(), groupOf)
  for (const [name, files] of groups) {
    if (name === 'real') inRealTime.push(...files)
    else if (name === 'simulation') inVirtualTime.push(...files)
    else {
      const path = join(dir, `${name}.test.mjs`)
      writeFileSync(path, files.map((file) => `import ${JSON.stringify(pathToFileURL(file))}\n`).join(''))
      inVirtualTime.push(path)
    }
  }
  return { inRealTime, inVirtualTime }
}

function groupOf(file: string): string {
  const [top, layer = '', subject = ''] = file.split(sep)
  if (top === 'test' && layer === 'sim') return 'simulation'
  if (top !== 'src' || isOnNode(file) || NEEDS_OWN_PROCESS.test(readFileSync(file, 'utf8'))) return 'real'
  return layer === 'replica' ? `${layer}-${subject}` : layer
}

/** The failures that the reporter of CI has named, and the counts of all runs. @param outputs of Node's test runner */
export function closingLines(outputs: readonly string[]): string {
  const count = (name: string): number =>
    outputs.reduce((sum, text) => sum + Number(new RegExp(`^[#ℹ] ${name} (\\d+)$`, 'm').exec(text)?.[1]), 0)
  const failures = outputs.flatMap((text) => text.match(/^# FAILED .*(\n# {3}.*)*/gm) ?? [])
  const counts = `${count('pass')} passed, ${count('fail') + count('cancelled')} failed, ${count('skipped')} skipped`
  return [...failures, counts].join('\n')
}
