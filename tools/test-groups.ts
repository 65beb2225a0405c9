/**
 * Lets the unit tests of a layer share one process. Loading and compiling the same modules for each of their files
 * would take nearly as much CPU as the tests themselves.
 */
import { globSync, readFileSync, writeFileSync } from 'node:fs'
import { join, sep } from 'node:path'
import { pathToFileURL } from 'node:url'

/** Their tests use real timers, sockets and processes, and hooks at the top of a file. */
const ALONE = ['platform', 'cli']
/** Such a hook would run for the tests of all files in the process. */
const TOP_HOOK = /^(test\.)?(before|after)(Each)?\(/m

/** Returns the files to run for all tests below src/. @param dir for the files that import a group */
export function unitTestFiles(dir: string): string[] {
  const groups = Map.groupBy(globSync('src/**/*.test.ts').sort(), (file) => {
    const [, layer = '', subject = ''] = file.split(sep)
    if (ALONE.includes(layer) || TOP_HOOK.test(readFileSync(file, 'utf8'))) return undefined
    return layer === 'roles' ? `${layer}-${subject}` : layer
  })
  return [...groups].flatMap(([name, files]) => {
    if (name === undefined) return files
    const path = join(dir, `${name}.test.mjs`)
    writeFileSync(path, files.map((file) => `import ${JSON.stringify(pathToFileURL(file))}\n`).join(''))
    return path
  })
}
