/* Implements json.h. */

#define _GNU_SOURCE
#include "json.h"
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define SPACE " \t\r\n"

static const char *skip_space(const char *at)
{
    return at + strspn(at, SPACE);
}

/* Returns the closing quote, or the end of the text. */
static const char *closing_quote(const char *at)
{
    for (at++; *at && *at != '"'; at++)
        if (*at == '\\' && at[1])
            at++;
    return at;
}

static const char *end_of(json at)
{
    if (*at != '"' && *at != '{' && *at != '[')
        return at + strcspn(at, ",]}" SPACE);
    int depth = 0;
    do {
        if (*at == '"')
            at = closing_quote(at);
        depth += (*at == '{' || *at == '[') - (*at == '}' || *at == ']');
    } while (*at && *++at && depth > 0);
    return at;
}

/* Returns what follows the value and `separator`, or NULL if something else comes after the value. */
static const char *after(json value, char separator)
{
    const char *at = skip_space(end_of(value));
    return *at == separator ? skip_space(at + 1) : NULL;
}

static const char *copy(const char *from, const char *end)
{
    const char *text = strndup(from, (size_t)(end - from));
    if (!text)
        abort();
    return text;
}

/* True if a string spells `name`, which needs no escapes. A writer may escape its characters all the same. */
static bool spells(json string, const char *name)
{
    const char *at = string + 1;
    for (; *name; name++) {
        char escape[sizeof "\\u0000"] = "";
        if (*at == '\\')
            snprintf(escape, sizeof escape, "\\u%04x", (unsigned char)*name);
        if (*escape ? strncasecmp(at, escape, strlen(escape)) != 0 : *at != *name)
            return false;
        at += *escape ? strlen(escape) : 1;
    }
    return *at == '"';
}

/* Returns the first item from `at` on that is not null. */
static json item_from(const char *at)
{
    while (at && *at == 'n')
        at = after(at, ',');
    return json_root(at);
}

json json_root(const char *text)
{
    const char *at = text ? skip_space(text) : "";
    return *at && *at != 'n' && *at != ']' && *at != '}' ? at : NULL;
}

json json_first(json container)
{
    return container && (*container == '[' || *container == '{') ? item_from(skip_space(container + 1)) : NULL;
}

json json_next(json item)
{
    if (!item)
        return NULL;
    const char *value = after(item, ':');
    return item_from(after(value ? value : item, ','));
}

json json_value(json key)
{
    return key ? json_root(after(key, ':')) : NULL;
}

json json_member(json object, const char *key)
{
    json last = NULL;
    for (json each = json_first(object); each; each = json_next(each))
        if (*each == '"' && spells(each, key))
            last = each;
    return json_value(last);
}

bool json_is_true(json value)
{
    return value && *value == 't';
}

const char *json_source(json value, const char *fallback)
{
    return value ? copy(value, end_of(value)) : fallback;
}

const char *json_text(json value)
{
    return value && *value == '"' ? copy(value + 1, closing_quote(value)) : "";
}
