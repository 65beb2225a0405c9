/** Renders, checks and writes the files of a new cluster. It never replaces a file. */
import { lstatSync, rmSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { Document } from 'yaml'
import type { Environment } from '#service/options/parse.ts'
import { makeDirectory, syncDirectory } from '#base/io/node/disk/make-directory.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import { type ClusterFile, parseClusterFile } from './cluster-file.ts'

/**
 * Parses a cluster file that is about to be written. Errors omit the line numbers, because the file does not
 * exist yet.
 *
 * @throws Fault options/invalid
 */
export function checkRendered(
  text: string,
  { path, environment }: { readonly path: string; readonly environment: Environment },
): ClusterFile {
  try {
    return parseClusterFile(text, { path, environment })
  } catch (error) {
    if (!(error instanceof Fault)) throw error
    const mistakes = error.message.split('\n').filter((line) => line.startsWith(path))
    const reasons = mistakes.map((line) => line.slice(path.length).replace(/^:\d+: /, ''))
    throw new Fault('options/invalid', `these options do not describe a valid cluster: ${reasons.join('; ')}`)
  }
}

/** Writes all files or none. @throws Fault options/exists, disk/not-writable */
export function writeAll(
  directory: string,
  files: readonly (readonly [name: string, text: string, mode: number])[],
): void {
  for (const [name] of files) requireAbsent(join(directory, name))

  const written: string[] = []
  try {
    for (const [name, text, mode] of files) {
      const path = join(directory, name)
      makeDirectory(dirname(path))
      writeFileSync(path, text, { mode, flag: 'wx', flush: true })
      written.push(path)
      syncDirectory(dirname(path))
    }
  } catch (cause) {
    for (const path of written) rmSync(path)
    throw new Fault(
      'disk/not-writable',
      `cannot write to ${directory}: ${messageOf(cause)}; run as a user who may, or choose another --dir`,
      {},
      { cause },
    )
  }
}

/** Checks that nothing exists at a path. @throws Fault options/exists */
export function requireAbsent(path: string): void {
  try {
    lstatSync(path)
  } catch {
    return // the path may also be inaccessible, which the write then reports
  }
  throw new Fault(
    'options/exists',
    `${path} already exists, and drover init replaces nothing: edit the cluster file, or choose another --dir`,
  )
}

/** Renders a value on one line, in quotes only where YAML needs them. Escapes each `$` that starts no variable. */
export function inline(value: unknown): string {
  const asText = (_: unknown, one: unknown) => (typeof one === 'number' ? String(one) : one)
  const text = new Document(value, asText, { schema: 'failsafe' }).toString({
    collectionStyle: 'flow',
    lineWidth: 0,
  })

  // Remove the spaces inside the brackets of a list, and double each `$` that does not begin `${NAME}`.
  return text
    .trimEnd()
    .replaceAll(/(?<=\[) | (?=\])/g, '')
    .replaceAll(/\$(?!\{[A-Za-z_]\w*(:-[^}]*)?\})/g, () => '$$')
}
