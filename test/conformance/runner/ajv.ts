/** Wraps ajv, the validator for JSON Schema 2019-09. Only this file imports it. */
import { Ajv2019, type ErrorObject } from 'ajv/dist/2019.js'

export interface Document {
  /**
   * Describes why a value does not match the schema at `pointer`, a JSON pointer into the document. Undefined
   * if it matches.
   */
  check(pointer: string, value: unknown): string | undefined
}

/** Prepares a document whose schemas refer to each other by `#/…`. */
export function createDocument(document: Readonly<Record<string, unknown>>): Document {
  // Not strict, because OpenRPC adds its own keywords to JSON Schema.
  const ajv = new Ajv2019({ strict: false, validateFormats: false })
  ajv.addSchema({ ...document, $id: ID })
  return {
    check(pointer, value) {
      const validate = ajv.getSchema(`${ID}#${pointer}`)
      if (validate === undefined) throw new Error(`the document has no schema at ${pointer}`)
      return validate(value) === true ? undefined : describeErrors(validate.errors ?? [])
    },
  }
}
const ID = 'openrpc'

/** After a failed anyOf, the error of the branch that matched furthest is the most useful. */
function describeErrors(errors: readonly ErrorObject[]): string {
  const [first, ...others] = errors
  if (first === undefined) return 'it does not match the schema'
  const { instancePath, message, params } = others.reduce(
    (best, one) => (one.instancePath.length > best.instancePath.length ? one : best),
    first,
  )
  return `${instancePath || '/'} ${message} ${JSON.stringify(params)}`
}
