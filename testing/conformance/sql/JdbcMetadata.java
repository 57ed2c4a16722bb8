import java.lang.reflect.*;
import java.sql.*;
import java.util.*;

/** Calls every method of DatabaseMetaData, and prints each value or row after the call. test_catalog.py compares two servers' output. */
public class JdbcMetadata {
    public static void main(String[] arguments) throws Exception {
        try (Connection connection = DriverManager.getConnection(arguments[0], arguments[1], "")) {
            DatabaseMetaData catalog = connection.getMetaData();
            Method[] methods = DatabaseMetaData.class.getDeclaredMethods();
            Arrays.sort(methods, Comparator.comparing(Method::toString));
            for (Method method : methods) {
                boolean takesNames = Arrays.asList(method.getParameterTypes()).contains(String.class);
                for (String name : takesNames ? Arrays.copyOfRange(arguments, 2, arguments.length) : new String[] {""}) {
                    String call = method.getName() + "\t" + name + "\t";
                    try {
                        print(call, method.invoke(catalog, argumentsOf(method, name)));
                    } catch (InvocationTargetException error) {
                        // The driver itself does not implement some calls.
                        if (!(error.getCause() instanceof SQLFeatureNotSupportedException)) {
                            print(call, "FAILED " + error.getCause().getMessage().lines().findFirst().orElse(""));
                        }
                    }
                }
            }
        }
    }

    /** The names of a call are a catalog, a schema, an object and a column, or the first three for each of two tables. */
    static Object[] argumentsOf(Method method, String name) {
        boolean hasTwoTables = method.getName().equals("getCrossReference");
        var names = Arrays.asList(null, "public", name, hasTwoTables ? null : "%", "public", name).iterator();
        return Arrays.stream(method.getParameterTypes())
            .map(type -> type == String.class ? names.next() : type == int.class ? (Object) 0 : type == boolean.class ? false : null)
            .toArray();
    }

    static void print(String call, Object result) throws SQLException {
        if (!(result instanceof ResultSet rows)) {
            System.out.println(call + (result instanceof Connection ? "" : result));
            return;
        }
        while (rows.next()) {
            var line = new StringJoiner("|");
            for (int column = 1; column <= rows.getMetaData().getColumnCount(); column++) line.add(rows.getString(column));
            System.out.println(call + line);
        }
    }
}
