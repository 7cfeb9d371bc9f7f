/* The buffer in which sandbox.py passes a kernel its arguments. */
#include "bytes.h"

enum { ARGUMENTS_MAX = 64 };

u32 arguments[ARGUMENTS_MAX];
