/* Two short cuts for compiled code: to read the fields of ops and states, and to make named tuples.
 *
 * mypyc knows the layout of its own classes alone.  A field of a msgspec Struct it looks up by name each time, which
 * took a sixth of `onethrone check`.  Here each place in the code remembers where it found its field, for as long as
 * the class has the same version: the idea of PEP 659.  Whatever is not a filled slot is left to Python.
 */
#include <Python.h>
#include <structmember.h>

typedef struct {
    unsigned int version; /* of the class; no two classes share one, a change renews it, and 0 is none */
    int offset;           /* of the slot in an object; 0 if the attribute is not a slot */
    PyObject *name;
} Slot;

static void __attribute__((noinline, unused)) find_slot(Slot *slot, PyTypeObject *type, PyObject *name) {
    slot->offset = 0;
    if (type->tp_getattro != PyObject_GenericGetAttr || !PyUnicode_CheckExact(name))
        return;
    PyObject *found = _PyType_Lookup(type, name);
    slot->version = type->tp_version_tag;
    Py_XSETREF(slot->name, Py_NewRef(name));
    if (slot->version && found && Py_IS_TYPE(found, &PyMemberDescr_Type) && PyType_IsSubtype(type, PyDescr_TYPE(found))) {
        PyMemberDef *member = ((PyMemberDescrObject *)found)->d_member;
        if (member->type == T_OBJECT_EX)
            slot->offset = member->offset;
    }
}

static __attribute__((noinline, unused)) PyObject *read_slot(Slot *slot, PyObject *object, PyObject *name) {
    if (slot->version != Py_TYPE(object)->tp_version_tag || slot->name != name)
        find_slot(slot, Py_TYPE(object), name);
    PyObject *value = slot->offset ? *(PyObject **)((char *)object + slot->offset) : NULL;
    return value ? Py_NewRef(value) : PyObject_GetAttr(object, name);
}

/* A named tuple is made by a function that Python generates and interprets: a twentieth of a seed.  Where all fields
 * are given in order, this makes it directly.  One of numbers, texts and bytes alone is hidden from the garbage
 * collector, as Python hides a plain tuple of them.
 */
typedef struct {
    unsigned int version;
    Py_ssize_t fields; /* -1 if the class is no named tuple */
} Shape;

static void __attribute__((noinline, unused)) find_shape(Shape *shape, PyTypeObject *type) {
    PyObject *fields = PyDict_GetItemString(type->tp_dict, "_fields");
    int named = fields && PyTuple_CheckExact(fields) && PyDict_GetItemString(type->tp_dict, "_field_defaults");
    shape->version = type->tp_version_tag;
    shape->fields = named && shape->version ? PyTuple_GET_SIZE(fields) : -1;
}

static __attribute__((noinline, unused)) PyObject *
call(Shape *shape, PyObject *callable, PyObject *const *arguments, size_t count, PyObject *names) {
    PyTypeObject *type = (PyTypeObject *)callable;
    if (names || !PyType_CheckExact(callable) || type->tp_base != &PyTuple_Type)
        return PyObject_Vectorcall(callable, arguments, count, names);
    if (!shape->version || shape->version != type->tp_version_tag)
        find_shape(shape, type);
    if (shape->fields != PyVectorcall_NARGS(count))
        return PyObject_Vectorcall(callable, arguments, count, names);
    PyObject *made = type->tp_alloc(type, shape->fields);
    int plain = 1;
    for (Py_ssize_t at = 0; made && at < shape->fields; at++) {
        PyTuple_SET_ITEM(made, at, Py_NewRef(arguments[at]));
        plain &= !PyType_IS_GC(Py_TYPE(arguments[at]));
    }
    if (made && plain)
        PyObject_GC_UnTrack(made);
    return made;
}

#if PY_VERSION_HEX < 0x030E0000 /* from 3.14 on a tuple has a field for its hash, too */
#define PyObject_Vectorcall(...) ({ static Shape shape; call(&shape, __VA_ARGS__); })
#endif
#ifndef Py_GIL_DISABLED
#define PyObject_GetAttr(object, name) ({ static Slot slot; read_slot(&slot, object, name); })
#endif
