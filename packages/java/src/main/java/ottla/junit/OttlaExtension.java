package ottla.junit;

import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.ParameterContext;
import org.junit.jupiter.api.extension.ParameterResolver;
import org.junit.platform.commons.support.AnnotationSupport;

import java.util.ArrayList;
import java.util.List;

/** Starts a broker when a test asks for it, and leaves its end to JUnit's store. */
final class OttlaExtension implements ParameterResolver {
    private static final ExtensionContext.Namespace NAMESPACE =
            ExtensionContext.Namespace.create(OttlaExtension.class);

    @Override
    public boolean supportsParameter(ParameterContext parameter, ExtensionContext context) {
        return parameter.getParameter().getType() == Ottla.class;
    }

    @Override
    public Object resolveParameter(ParameterContext parameter, ExtensionContext context) {
        List<String> flags = new ArrayList<>();
        int brokers = addFlags(context, flags);
        flags.add("--brokers=" + brokers);
        return context.getStore(NAMESPACE).computeIfAbsent(flags, Stored::new, Stored.class).broker;
    }

    /** A test has the options of its classes, and then its own. Returns the number of brokers. */
    private static int addFlags(ExtensionContext context, List<String> flags) {
        int brokers = context.getParent().map(parent -> addFlags(parent, flags)).orElse(1);
        OttlaTest own =
                AnnotationSupport.findAnnotation(context.getElement(), OttlaTest.class)
                        .orElse(null);
        if (own == null) {
            return brokers;
        }
        for (String setting : own.settings()) {
            flags.add("--set=" + setting);
        }
        flags.addAll(List.of(own.args()));
        if (own.faults() && !flags.contains("--faults")) {
            flags.add("--faults");
        }
        return own.brokers() == 0 ? brokers : own.brokers();
    }

    /** A setting of JUnit can make it close only a {@code CloseableResource}. */
    @SuppressWarnings("deprecation")
    private static final class Stored
            implements AutoCloseable, ExtensionContext.Store.CloseableResource {
        private final Ottla broker;

        Stored(List<String> flags) {
            broker = Ottla.start(flags.toArray(new String[0]));
        }

        @Override
        public void close() {
            broker.close();
        }
    }
}
