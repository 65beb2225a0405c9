/**
 * Checks the documentation comments in src/ and sim/. Every file starts with a header, and every function or class
 * that another module (layers.ts) imports has a docstring. A function's docstring begins with a verb.
 */
import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Source } from './folder-cycles.ts'
import { moduleOf } from './layers.ts'

const EXEMPT = /\.test\.ts$|\/gen\//
const HEADER = /^\/\*\*[\s*]*[^\s*/][^]*?\*\//
const IMPORT = /^import (?:type )?\{([^}]*)\} from '#([^']+)'/gm

/** An exported function, class or arrow function, after its docstring and any lint directives. */
const DECLARATION =
  /(?:^\/\*\*((?:(?!\*\/)[^])*)\*\/\n(?:\/\/.*\n)*)?^export (?:(?:async )?function\*? (\w+)|(class) (\w+)|const (\w+) =\s+(?:async )?[<(])/gm

/** A verb in the third person, such as "Returns" or "Lazily re-encodes". Plural nouns pass too. */
const LEADING_VERB = /^[\s*]*(?!(?:This|Its|As) )(?:[A-Z][a-z]+ly [a-z]|[A-Z])[a-z-]*s\b/

/** Checks all files in src/ and sim/, and returns a message for each violation. */
export function checkDocstrings(): readonly string[] {
  const root = join(import.meta.dirname, '..', '..')
  return docstringViolations(
    globSync('{sim,src}/**/*.ts', { cwd: root }).map((path) => ({
      path: path.replaceAll('\\', '/'),
      text: readFileSync(join(root, path), 'utf8'),
    })),
  )
}

/** Returns a message for each missing header, and for each docstring that is missing or lacks a verb. */
export function docstringViolations(sources: readonly Source[]): string[] {
  const checked = sources.filter(({ path }) => !EXEMPT.test(path))
  const imported = new Set(checked.flatMap(importsFromOtherFolders))
  return checked.flatMap((source) => violationsIn(source, imported))
}

/** Lists what a file imports from other modules, each as `PATH NAME`. */
function importsFromOtherFolders({ path, text }: Source): string[] {
  return [...text.matchAll(IMPORT)].flatMap(([, names = '', target = '']) =>
    moduleOf(target) === moduleOf(path)
      ? []
      : names.split(',').map((name) => `src/${target} ${name.trim().replaceAll(/^type | as \w+$/g, '')}`),
  )
}

function violationsIn({ path, text }: Source, imported: ReadonlySet<string>): string[] {
  const violations = HEADER.test(text) ? [] : [`${path} has no header: start it with a /** comment */`]
  // Only the first signature of an overloaded function needs a docstring.
  const seen = new Set<string>()
  for (const match of text.replace(HEADER, '').matchAll(DECLARATION)) {
    const [, docstring, functionName, classKeyword, className, constantName] = match
    const subject = `${path} ${functionName ?? className ?? constantName}`
    if (!imported.has(subject) || seen.has(subject)) continue
    seen.add(subject)
    if (docstring === undefined) violations.push(`${subject}: another folder imports it, so add a docstring`)
    else if (classKeyword === undefined && !LEADING_VERB.test(docstring))
      violations.push(`${subject}: begin the docstring with a verb, such as "Returns"`)
  }
  return violations
}
