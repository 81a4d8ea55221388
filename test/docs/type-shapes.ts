/**
 * Derives the structure of each command's JSON output from the TypeScript types and doc comments of the code that
 * prints it.
 */

import ts from 'typescript'
import type { JsonField, JsonShape } from './shape.ts'

const directory = new URL('../../', import.meta.url).pathname
const files = [
  'src/cli/up/up.ts',
  'src/cli/down/down.ts',
  'src/cli/set/set.ts',
  'src/cli/key/key.ts',
  'src/cli/key/status.ts',
  'src/daemon/dry-run/dry-run.ts',
  'src/cli/admin.ts',
  'src/features/cni/cli/install.ts',
  'src/cli/config.ts',
  'src/cli/network-parameters.ts',
  'src/cli/doctor/doctor.ts',
  'src/features/podman/cli/podman.ts',
  'src/cli/session.ts',
] as const

const program = createCompilerProgram(files.map((file) => `${directory}${file}`))
const checker = program.getTypeChecker()

/**
 * Finds the function `name` in `file`, and returns the structure of the JSON that it prints. If it prints JSON in
 * several places, the last one is used.
 */
export function shapeOfJsonPrintedBy(file: (typeof files)[number], name: string): JsonShape {
  const source = program.getSourceFile(`${directory}${file}`)
  const body = source?.statements.find((statement) => declares(statement, name))
  const printed = body ? [...findJsonExpressions(body)] : []
  const value = printed.at(-1)
  if (!value) throw new Error(`${name} of ${file} prints no JSON`)
  return shapeOf(checker.getTypeAtLocation(value), name)
}

/**
 * Creates a compiler program that does not resolve npm packages. They would take most of the time, and no printed type
 * comes from them.
 */
function createCompilerProgram(paths: readonly string[]): ts.Program {
  const { config } = ts.readConfigFile(`${directory}tsconfig.json`, ts.sys.readFile)
  const { options } = ts.convertCompilerOptionsFromJson(config.compilerOptions, directory)
  const host = ts.createCompilerHost(options)
  host.resolveModuleNameLiterals = (names, from, redirected) =>
    names.map(({ text }) =>
      text.startsWith('.')
        ? ts.resolveModuleName(text, from, options, host, undefined, redirected)
        : { resolvedModule: undefined },
    )
  return ts.createProgram(paths, options, host)
}

function declares(statement: ts.Statement, name: string): boolean {
  if (ts.isFunctionDeclaration(statement)) return statement.name?.text === name
  if (!ts.isVariableStatement(statement)) return false
  return statement.declarationList.declarations.some((each) => each.name.getText() === name)
}

/**
 * Finds the expressions that are printed as JSON: arguments of `printJson` and `JSON.stringify`, and variables or
 * properties named `json`.
 */
function* findJsonExpressions(node: ts.Node): Generator<ts.Expression> {
  if (
    ts.isCallExpression(node) &&
    /^(printJson|JSON\.stringify)$/.test(node.expression.getText())
  ) {
    const [value] = node.arguments
    if (value && checker.getPropertiesOfType(checker.getTypeAtLocation(value)).length > 0)
      yield value
  }
  const isNamed = ts.isPropertyAssignment(node) || ts.isVariableDeclaration(node)
  if (isNamed && node.name.getText() === 'json' && node.initializer)
    if (ts.isObjectLiteralExpression(node.initializer)) yield node.initializer
  const inner: ts.Node[] = []
  ts.forEachChild(node, (child) => void inner.push(child))
  for (const child of inner) yield* findJsonExpressions(child)
}

/** An interface has one shape however often it is printed, so that the manual describes it once. */
const shapesOfInterfaces = new Map<ts.Type, JsonShape>()

const shapeOf = (type: ts.Type, name: string): JsonShape => ({
  name,
  fields: checker.getPropertiesOfType(type).map(fieldOf),
})

function shapeOfField(type: ts.Type, name: string): JsonShape {
  if (!type.isClassOrInterface()) return shapeOf(type, name)
  const shape = shapesOfInterfaces.get(type) ?? shapeOf(type, type.symbol.name)
  shapesOfInterfaces.set(type, shape)
  return shape
}

function fieldOf(symbol: ts.Symbol): JsonField {
  const { name } = symbol
  const members = unionMembersOf(checker.getTypeOfSymbol(symbol))
  const has = (flag: ts.TypeFlags): boolean => members.some(({ flags }) => (flags & flag) !== 0)
  const present = members.filter(({ flags }) => (flags & nullishFlags) === 0)
  const [only] = present
  const isList = present.length === 1 && only !== undefined && checker.isArrayType(only)
  const values = isList ? unionMembersOf(elementTypeOf(only)) : present
  const [first] = values
  const isObject = first !== undefined && values.length === 1 && jsonTypeName(first) === 'object'
  return {
    name,
    type: joinWithConjunction([...new Set(values.map(jsonTypeName))], 'or'),
    isList,
    isNullable: has(ts.TypeFlags.Null),
    isOptional: has(ts.TypeFlags.Undefined),
    description: describeField(symbol, values),
    ...(isObject && { shape: shapeOfField(first, name) }),
  }
}

const nullishFlags = ts.TypeFlags.Null | ts.TypeFlags.Undefined

const unionMembersOf = (type: ts.Type): readonly ts.Type[] => (type.isUnion() ? type.types : [type])

function elementTypeOf(list: ts.Type): ts.Type {
  const [element] = checker.getTypeArguments(list as ts.TypeReference)
  if (!element) throw new Error('a list has a type of elements')
  return element
}

function jsonTypeName(type: ts.Type): string {
  const is = (wanted: ts.Type): boolean => checker.isTypeAssignableTo(type, wanted)
  if (type.flags & ts.TypeFlags.Any) throw new Error('a type that is printed comes from a package')
  if (checker.isArrayType(type)) return 'list'
  if (is(checker.getStringType())) return 'string'
  if (is(checker.getNumberType())) return 'number'
  if (is(checker.getBooleanType())) return 'boolean'
  return 'object'
}

/** Returns a field's doc comment, followed by its allowed values unless the comment already lists them. */
function describeField(symbol: ts.Symbol, values: readonly ts.Type[]): string {
  const comment = ts.displayPartsToString(symbol.getDocumentationComment(checker))
  const text = comment.replace(/\s+/g, ' ')
  const allowedValues = values
    .flatMap((type) => (type.isStringLiteral() ? [`\`${type.value}\``] : []))
    // Sort, because the compiler's order of union members depends on which other files it has read.
    .sort()
  const isNamed =
    allowedValues.length > listedValuesMax || allowedValues.every((word) => text.includes(word))
  return isNamed ? text : `${text} One of ${joinWithConjunction(allowedValues, 'or')}.`
}

/**
 * The maximum number of allowed values to list in a field's description. Longer lists, such as the names of settings,
 * have their own page in the docs.
 */
const listedValuesMax = 10

const joinWithConjunction = (words: readonly string[], conjunction: string): string =>
  [words.slice(0, -1).join(', '), ...words.slice(-1)]
    .filter((part) => part !== '')
    .join(` ${conjunction} `)
